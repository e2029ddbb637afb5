package raftdv_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/memnet"
)

// checkLosesNoCall writes and reads through p for longer than any timeout of the Nodes' network.
func (c *switchCluster) checkLosesNoCall(p *process) {
	c.t.Helper()
	for i := range 16 {
		write := i%2 == 0
		if !c.call(p, write, time.Second) {
			c.t.Fatalf("call %d through member %d has timed out (write: %v)", i, p.id, write)
		}
		time.Sleep(4 * programTick)
	}
}

// failDials makes a dial fail if fails returns true for the URLs of its two ends. It must be called before found.
func (c *switchCluster) failDials(fails func(from, to string) bool) {
	c.attach = func(url string) (net.Listener, memnet.DialFunc, error) {
		listener, dial, err := c.network.Attach(url)
		filtered := func(ctx context.Context, addr string) (net.Conn, error) {
			if fails(url, "http://"+addr) {
				return nil, errors.New("the test blocks this dial")
			}
			return dial(ctx, addr)
		}
		return listener, filtered, err
	}
}

func TestNodeThatWasAddedWithWrongURLLosesNoWritesAndIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		warnings := warningCounter{text: "reached only over the fallback"}
		setup := switchSetups["default"]
		setup.log = &warnings
		c := newSwitchCluster(t, setup)
		defer c.close()
		c.found(withNode)

		time.Sleep(15 * time.Second)
		if n := warnings.Load(); n != 0 {
			t.Errorf("got %d warnings in a healthy cluster, want none", n)
		}

		c.guest = 4
		c.commitChange(raftpb.ConfChangeAddNode, []byte("http://"+c.addrOf(99)))
		guest := c.start(c.newMachine(c.guest), withNode)
		c.leader()
		c.checkLosesNoCall(guest)

		time.Sleep(15 * time.Second)
		if warnings.Load() == 0 {
			t.Error("no member has warned of the wrong URL")
		}
	})
}

func TestNodeLosesNoWritesIfDialsFailInOneDirection(t *testing.T) {
	// Member 1 leads, and member 2 restarts after the dials have begun to fail.
	tests := map[string]struct{ from, to uint64 }{
		"from the leader": {from: 1},
		"to the follower": {to: 2},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newSwitchCluster(t, switchSetups["single loop and all features"])
				defer c.close()

				var broken atomic.Bool
				c.failDials(func(from, to string) bool {
					return broken.Load() && (from == c.urlOf(tt.from) || to == c.urlOf(tt.to))
				})
				c.found(withNode)
				c.makeLeader(c.member(1))
				c.awaitService()

				broken.Store(true)
				c.restartAs(2, withNode)
				c.leader()
				c.checkLosesNoCall(c.member(2))
			})
		})
	}
}

// A warningCounter counts the log records that contain a text.
type warningCounter struct {
	atomic.Int64
	text string
}

func (w *warningCounter) Write(record []byte) (int, error) {
	if strings.Contains(string(record), w.text) {
		w.Add(1)
	}
	return len(record), nil
}

func TestNodeWarnsOfRunningPeerThatItCannotDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		warnings := warningCounter{text: "cannot dial a peer"}
		c := newSwitchCluster(t, switchSetup{log: &warnings})
		defer c.close()

		var broken atomic.Bool
		c.failDials(func(_, to string) bool { return broken.Load() && to == c.urlOf(2) })
		c.found(withNode)

		stopped := c.member(2)
		c.kill(stopped)
		time.Sleep(15 * time.Second)
		if n := warnings.Load(); n != 0 {
			t.Errorf("got %d warnings about a member that is down, want none", n)
		}

		broken.Store(true)
		c.start(stopped.machine, withNode)
		time.Sleep(15 * time.Second)
		if n := warnings.Load(); n != 2 {
			t.Errorf("got %d warnings, want one from each peer", n)
		}
	})
}
