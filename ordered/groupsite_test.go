package ordered

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
)

const (
	// siteHistory is so small that messagesPerSnapshot messages cause a snapshot.
	siteHistory         = 4 << 10
	messagesPerSnapshot = 100
	// longEnough exceeds every timeout of membership.
	longEnough = 7 * time.Second
)

// A site runs counters in virtual time, and manages them as an operator would, through the public API.
type site struct {
	t       *testing.T
	root    string
	network memnet.Network
	durable bool
	tune    func(*Config)                // changes the settings of the members that start, unless it is nil
	moves   map[fabric.MemberID]int      // how often each member has changed its address
	members map[fabric.MemberID]*counter // the latest run of each member
	written int                          // the number of messages that the group must have
}

// atSite runs a test of durable members.
func atSite(t *testing.T, test func(*testing.T, *site)) {
	synctest.Test(t, func(t *testing.T) {
		test(t, &site{
			t:       t,
			root:    t.TempDir(),
			durable: true,
			moves:   map[fabric.MemberID]int{},
			members: map[fabric.MemberID]*counter{},
		})
	})
}

// atBothSites runs a test with durable and with volatile members.
func atBothSites(t *testing.T, test func(*testing.T, *site)) {
	t.Run("durable", func(t *testing.T) { atSite(t, test) })
	t.Run("volatile", func(t *testing.T) {
		atSite(t, func(t *testing.T, s *site) {
			s.durable = false
			test(t, s)
		})
	})
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	mustFailWith(t, err, nil)
}

func mustFailWith(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got the error %v, want %v", err, want)
	}
}

func (s *site) dir(id fabric.MemberID) string { return filepath.Join(s.root, fmt.Sprint(id)) }

func (s *site) address(id fabric.MemberID) string {
	return fmt.Sprintf("127.0.0.%d:%d", id, 1+s.moves[id])
}

func (s *site) url(id fabric.MemberID) string { return "http://" + s.address(id) }

// config returns the settings of a member that lists only itself and peers. They have no network.
func (s *site) config(id fabric.MemberID, peers ...fabric.MemberID) Config {
	urls := map[fabric.MemberID]string{id: s.url(id)}
	for _, peer := range peers {
		urls[peer] = s.url(peer)
	}

	unused := &counter{}
	return Config{
		ID:         id,
		Dir:        s.dir(id),
		Durable:    s.durable,
		MaxHistory: siteHistory,
		Snapshot:   unused.snapshot,
		Restore:    unused.restore,
		Network:    mesh.Config{Peers: urls},
	}
}

// open opens a member with the state of c, and does not call Receive.
func (s *site) open(c *counter, id fabric.MemberID, peers ...fabric.MemberID) (g *Group, err error) {
	cfg := s.config(id, peers...)
	cfg.Snapshot = c.snapshot
	cfg.Restore = c.restore
	cfg.Network.Listener, cfg.Network.Dial, err = s.network.Attach(s.url(id))
	if err != nil {
		return nil, err
	}

	if s.tune != nil {
		s.tune(&cfg)
	}
	return Open(cfg)
}

// tryStart opens a member that lists only itself and peers.
func (s *site) tryStart(id fabric.MemberID, peers ...fabric.MemberID) (err error) {
	c := &counter{stopped: make(chan struct{})}
	c.Group, err = s.open(c, id, peers...)
	if err != nil {
		return err
	}
	go c.run()
	s.t.Cleanup(c.stop)
	s.members[id] = c
	return nil
}

func (s *site) start(id fabric.MemberID, peers ...fabric.MemberID) {
	s.t.Helper()
	mustSucceed(s.t, s.tryStart(id, peers...))
}

func (s *site) stop(ids ...fabric.MemberID) {
	for _, id := range ids {
		s.members[id].stop()
	}
}

// wipe stops members and deletes their directories.
func (s *site) wipe(ids ...fabric.MemberID) {
	s.t.Helper()
	s.stop(ids...)
	for _, id := range ids {
		mustSucceed(s.t, os.RemoveAll(s.dir(id)))
	}

	// A member without a directory takes its incarnation from the clock, and virtual time need not have advanced
	// since its last start. Its peers would then mistake the new process for the old one.
	time.Sleep(time.Millisecond)
}

// found creates a group that has some messages.
func (s *site) found(founder fabric.MemberID, others ...fabric.MemberID) {
	s.t.Helper()
	mustSucceed(s.t, Found(s.config(founder)))
	s.start(founder)
	s.written = 0
	s.write(founder, 3)

	s.join(founder, others...)
	s.checkWorking(append([]fabric.MemberID{founder}, others...)...)
}

// join starts newcomers that know only the caller, which adds them.
func (s *site) join(caller fabric.MemberID, newcomers ...fabric.MemberID) {
	s.t.Helper()
	for _, id := range newcomers {
		s.start(id, caller)
		mustSucceed(s.t, s.add(caller, id))
	}
}

func (s *site) add(caller, id fabric.MemberID) error {
	return s.members[caller].AddVoter(deadlineContext(s.t), id, s.url(id))
}

func (s *site) remove(caller, id fabric.MemberID) error {
	return s.members[caller].RemoveVoter(deadlineContext(s.t), id)
}

func (s *site) write(id fabric.MemberID, n int) {
	s.t.Helper()
	s.members[id].add(s.t, n)
	s.written += n
}

// checkWorking checks that exactly the given members form a view, accept a message, and have all messages.
func (s *site) checkWorking(ids ...fabric.MemberID) {
	s.t.Helper()
	var all []*counter
	for _, id := range ids {
		all = append(all, s.members[id])
	}

	poll.NoError(s.t, fmt.Sprint(ids, " form a view"), func() error {
		for _, c := range all {
			if state := c.State(); !state.isReady() || !slices.Equal(state.View.Members, ids) {
				return fmt.Errorf("member %v has the state %+v", c.ID(), state)
			}
		}
		return nil
	})

	s.write(ids[0], 1)
	waitForCount(s.t, s.written, all...)
}

// checkVoters checks the voters that the first of them reports.
func (s *site) checkVoters(want ...fabric.MemberID) {
	s.t.Helper()
	if got := s.members[want[0]].State().View.Voters; !slices.Equal(got, want) {
		s.t.Fatalf("the voters are %v, want %v", got, want)
	}
}

// checkStops waits until the member's Receive fails with want.
func (s *site) checkStops(id fabric.MemberID, want error) {
	s.t.Helper()
	c := s.members[id]
	select {
	case <-c.stopped:
	case <-time.After(poll.Timeout):
		s.t.Fatalf("member %v still runs, want %v; state %+v", id, want, c.State())
	}

	mustFailWith(s.t, c.err, want)
	c.stop()
}

// checkWaits checks that a member keeps running without being able to send.
func (s *site) checkWaits(id fabric.MemberID) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), longEnough)
	defer cancel()
	mustFailWith(s.t, s.members[id].WaitReady(ctx), context.DeadlineExceeded)
}
