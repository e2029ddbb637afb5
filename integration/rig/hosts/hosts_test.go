//go:build long

package hosts

import (
	"os"
	"testing"

	"github.com/raftdv/dv/internal/dev/poll"
)

func TestHostsAreReachableIsolatedAndRemoved(t *testing.T) {
	Require(t)

	var booted []*Host
	t.Run("running", func(t *testing.T) {
		n := Boot(t, 2)
		booted = n.Hosts

		n.Hosts[0].WriteFile(t, "/root/note", "only on m1")
		if got := n.Run(t, "ssh m1 sudo cat /root/note"); got != "only on m1" {
			t.Errorf("ssh read %q, want the file that was written", got)
		}
		n.Run(t, "ssh 10.0.0.12 sudo test ! -e /root/note")
		n.Run(t, "ssh m2 docker info")

		if route, err := n.Try("ip route get 192.0.2.1"); err == nil {
			t.Errorf("the hosts' gateway has a route out of their network: %s", route)
		}
		n.Hosts[0].Run(t, "test ! -w /proc/sys/vm/swappiness")
	})

	for _, h := range booted {
		poll.Until(t, h.Name+" has ended", func() bool {
			_, err := os.Stat("/proc/" + h.pid + "/root")
			return os.IsNotExist(err)
		})
	}
}
