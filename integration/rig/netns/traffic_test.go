//go:build e2e

package netns

import (
	"testing"
)

func TestTrafficCounterCountsEachSentPacket(t *testing.T) {
	l := links(t, 2)
	e := newEchoes(t, &l.Hosts)
	before, err := l.Sent()
	if err != nil {
		t.Fatal(err)
	}
	const asked = 20
	for i := range byte(asked) {
		if !e.ask(Link{0, 1}, i, 100) {
			t.Fatalf("no reply to datagram %d", i)
		}
	}
	after, err := l.Sent()
	if err != nil {
		t.Fatal(err)
	}
	// The kernel may send a few packets of its own.
	if n := after.Packets - before.Packets; n < 2*asked || n > 2*asked+20 {
		t.Errorf("%d requests and their replies were counted as %d packets", asked, n)
	}
	if n := after.Bytes - before.Bytes; n < 2*asked*142 {
		t.Errorf("counted only %d bytes", n)
	}
}
