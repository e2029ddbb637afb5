package transport

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
	"github.com/raftdv/dv/raftdv/status"
)

// startOrdered starts members with ordered delivery.
func startOrdered(t *testing.T, n int, tweak func(i int, o *nodeOptions), stock ...int) []*raftNode {
	return startRaftsWith(t, n, ElectionsOn, func(i int, o *nodeOptions) {
		o.config.Delivery = DeliveryOrdered
		if tweak != nil {
			tweak(i, o)
		}
	}, stock...)
}

// inOneView waits until the given members have all installed the same membership view, containing
// exactly themselves, and returns the view's number.
func inOneView(t *testing.T, rafts []*raftNode) (number uint64) {
	t.Helper()
	var want []fabric.MemberID
	for _, r := range rafts {
		want = append(want, r.member())
	}
	var states []*status.Order
	t.Cleanup(func() {
		if t.Failed() {
			for i, s := range states {
				t.Logf("member %s: %+v", rafts[i].id, *s)
			}
		}
	})
	poll.Until(t, fmt.Sprintf("the view consists of %v", want), func() bool {
		states = nil
		for _, r := range rafts {
			states = append(states, r.dv.State().Order)
		}
		for _, s := range states {
			if !s.Member || s.Changing || !slices.Equal(s.Members, want) || s.View != states[0].View {
				return false
			}
		}
		return true
	})
	return states[0].View
}

// No message is ordered while a voter runs stock rafthttp.
func TestUnmodifiedEtcdVoterSuspendsOrderedDelivery(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		rafts := startOrdered(t, 3, nil, 2)
		leaderOf(t, rafts)
		for _, r := range rafts {
			if r.dv == nil {
				continue
			}
			poll.Until(t, "the state explains why ordering is suspended", func() bool {
				return r.dv.State().Order.SuspendedReason != ""
			})
			if s := r.dv.State().Order; s.Sent != 0 {
				t.Errorf("member %s: %+v", r.id, s)
			}
		}
	})
}

// A voter that has just restarted can be in this state too, until its handshake is complete.
func TestVoterReachableOnlyOverRafthttpDoesNotSuspendOrderedDelivery(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		rafts := startOrdered(t, 3, func(_ int, o *nodeOptions) { o.config.Network.RetryInterval = time.Hour })
		inOneView(t, rafts)

		dv := rafts[0].dv
		dv.peer(2).noFabricSince.Set(time.Now().Add(-2 * time.Hour))
		poll.Until(t, "fast elections are off", func() bool {
			return strings.Contains(dv.State().Elections.ModeReason, "reached over rafthttp only")
		})

		if why := dv.State().Order.SuspendedReason; why != "" {
			t.Errorf("ordered delivery is suspended: %s", why)
		}
	})
}

// If a member cannot start the group membership protocol, its State explains why.
func TestStateExplainsWhyNoMembershipViewCanForm(t *testing.T) {
	dir := t.TempDir()
	damaged, unreadable := filepath.Join(dir, "damaged"), filepath.Join(dir, "directory")
	if err := os.WriteFile(damaged, []byte("no votes"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(unreadable, 0o700); err != nil {
		t.Fatal(err)
	}
	epoch := func(n uint64) func() Members {
		return func() Members { return Members{Voters: []fabric.MemberID{1, 2}, Epoch: n} }
	}
	for name, c := range map[string]struct {
		config Config
		want   string
	}{
		"no epoch": {
			Config{Members: epoch(0), Delivery: DeliveryOrdered, ViewFile: filepath.Join(dir, "a")},
			"must set Members.Epoch",
		},
		"damaged":    {Config{Members: epoch(1), Delivery: DeliveryOrdered, ViewFile: damaged}, viewchange.ErrState.Error()},
		"unreadable": {Config{Members: epoch(1), Delivery: DeliveryOrdered, ViewFile: unreadable}, "make the file readable"},
		"missing directory": {
			Config{Members: epoch(1), Delivery: DeliveryOrdered, ViewFile: filepath.Join(dir, "none", "view")},
			"persist initial view state",
		},
	} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			n := startNodes(t, nodeOptions{config: c.config})[0]
			if got := n.dv.State().Order.NoViewReason; !strings.Contains(got, c.want) {
				t.Errorf("reason = %q, want it to contain %q", got, c.want)
			}
			n.tr.Send([]*raftpb.Message{beatMsg(1, 2, 3)}) // The transport still works.
		})
	}
}

// A restarted member continues from the membership view that is stored in Config.ViewFile.
func TestMembershipViewSurvivesRestart(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "view")
		start := func() *node {
			n := newNode(t, 1, nodeOptions{})
			n.start(t, nodeOptions{config: Config{Delivery: DeliveryOrdered, ViewFile: file, Members: func() Members {
				return Members{Voters: []fabric.MemberID{1}, Learners: []fabric.MemberID{2}, Epoch: 1}
			}}})
			return n
		}
		first := start()
		poll.Until(t, "the first view is installed", func() bool { return first.dv.State().Order.Member })
		view := first.dv.State().Order.View
		first.stop()
		second := start()
		defer second.stop()
		poll.Until(t, "a later view is installed", func() bool {
			s := second.dv.State().Order
			return s.Member && s.View > view
		})
	})
}

// A single-member cluster must create no files after startup. Scripts and tests often signal such
// an etcd and remove its directory immediately, which fails if a new file appears in it.
func TestSingleMemberClusterCreatesNoFilesAfterStartup(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		dir := t.TempDir()
		n := startNodes(t, nodeOptions{config: Config{
			Delivery: DeliveryOrdered, ViewFile: filepath.Join(dir, "view"), PeerPositionsFile: filepath.Join(dir, "peers"),
			Members:     func() Members { return Members{Voters: []fabric.MemberID{1}, Epoch: 1} },
			LogPosition: func() (term, lastTerm, lastIndex uint64) { return 2, 2, 139 },
		}})[0]
		poll.Until(t, "the state explains why there is no view", func() bool {
			return n.dv.State().Order.NoViewReason == errAlone.Error()
		})
		n.stop()
		if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
			t.Errorf("the directory contains %v (error: %v), want no files", files, err)
		}
	})
}

// A cluster that started with one member forms its first membership view when a second member is
// added.
func TestFirstMembershipViewFormsWhenSecondMemberIsAdded(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		var members atomic.Pointer[Members]
		members.Store(&Members{Voters: []fabric.MemberID{1}, Epoch: 1})
		both := Members{Voters: []fabric.MemberID{1, 2}, Epoch: 2}
		nodes := startNodes(t,
			nodeOptions{
				config: Config{
					Delivery: DeliveryOrdered,
					ViewFile: filepath.Join(t.TempDir(), "view"),
					Members:  func() Members { return *members.Load() },
				},
			},
			nodeOptions{
				config: Config{
					Delivery: DeliveryOrdered,
					ViewFile: filepath.Join(t.TempDir(), "view"),
					Members:  func() Members { return both },
				},
			})
		poll.Until(t, "the first member reports that it is alone", func() bool {
			return nodes[0].dv.State().Order.NoViewReason == errAlone.Error()
		})
		members.Store(&both)
		for _, n := range nodes {
			poll.Until(t, "a view with two members is installed", func() bool {
				s := n.dv.State().Order
				return s.Member && len(s.Members) == 2 && s.NoViewReason == ""
			})
		}
	})
}

// status.Order.Exclusions increases only if a member is left out of a view after it belonged to the
// previous one.
func TestGroupExclusionIsCountedOnlyIfMemberBelongedToPreviousView(t *testing.T) {
	for _, c := range []struct {
		name  string
		views []viewchange.Installed
		want  uint64
	}{
		{"learner", make([]viewchange.Installed, 3), 0},
		{"joins late", []viewchange.Installed{{}, {Member: true}, {Member: true, Stayed: true}}, 0},
		{"excluded", []viewchange.Installed{{Member: true}, {}, {}, {Member: true}}, 1},
		{"excluded and informed only on rejoining", []viewchange.Installed{{Member: true}, {Member: true}}, 1},
		{"excluded twice", []viewchange.Installed{{Member: true}, {}, {Member: true}, {}}, 2},
	} {
		od := &orderer{notifier: &notifier{wake: newSignal()}}
		for i := range c.views {
			c.views[i].View = &viewchange.View{Number: uint64(i + 1)}
			od.handle(&endpoint.Event{View: &c.views[i]})
		}
		if left := od.record.left; left != c.want {
			t.Errorf("%s: counted %d exclusions, want %d", c.name, left, c.want)
		}
	}
}

// Members that replaced other members one at a time start from different configurations, but must
// still reach a common view.
func TestReplacementMembersAgreeOnGroupMembership(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		now := Members{Voters: []fabric.MemberID{1, 2, 3}, Epoch: 15}
		first := [][]fabric.MemberID{{1, 12, 13}, {1, 2, 13}, {1, 2, 3}}
		w := startProxied(t, 3, func(i int, o *nodeOptions) {
			o.config.Delivery, o.config.ViewFile = DeliveryOrdered, filepath.Join(t.TempDir(), "view")
			var asked atomic.Bool
			o.config.Members = func() Members {
				if !asked.Swap(true) {
					return Members{Voters: first[i], Epoch: uint64(6 + i)}
				}
				return now
			}
		})
		for _, n := range w.nodes {
			poll.Until(t, "a view with all three members is installed", func() bool {
				o := n.dv.State().Order
				return o.Member && len(o.Members) == 3
			})
		}
	})
}

// The last remaining member forms a membership group (a view) on its own after all others have been
// stopped and removed.
func TestLastRemainingMemberFormsMembershipViewAlone(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		var alone atomic.Bool
		w := startProxied(t, 3, func(_ int, o *nodeOptions) {
			o.config.Delivery, o.config.ViewFile = DeliveryOrdered, filepath.Join(t.TempDir(), "view")
			before := o.config.Members
			o.config.Members = func() Members {
				if alone.Load() {
					return Members{Voters: []fabric.MemberID{1}, Epoch: 9}
				}
				return before()
			}
		})
		view := func(members int) {
			t.Helper()
			poll.Until(t, fmt.Sprintf("a view with %d members is installed", members), func() bool {
				o := w.nodes[0].dv.State().Order
				return o.Member && len(o.Members) == members
			})
		}
		view(3)
		for _, n := range w.nodes[1:] {
			n.stop()
			w.nodes[0].tr.RemovePeer(n.id)
		}
		alone.Store(true)
		view(1)
	})
}

func TestVoterWithoutOrderedDeliverySuspendsItForTheCluster(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "view")
		rafts := startOrdered(t, 3, func(i int, o *nodeOptions) {
			if i == 2 {
				o.config.Delivery = DeliveryDirect
				o.config.ViewFile = file
			}
		})
		leaderOf(t, rafts)
		inOneView(t, rafts[:2])
		for _, r := range rafts[:2] {
			poll.Until(t, "the member names the direct voter", func() bool {
				return strings.Contains(r.dv.State().Order.SuspendedReason, "voter 3")
			})
		}
		if _, err := os.Stat(file); !os.IsNotExist(err) {
			t.Errorf("Stat(view file of the direct member) returned %v, want a missing file", err)
		}
	})
}

func TestOrderedDeliveryRequiresMembersAndViewFile(t *testing.T) {
	for _, c := range []Config{{ViewFile: "view"}, {Members: func() (m Members) { return m }}} {
		if c.Delivery = DeliveryOrdered; c.Validate() == nil {
			t.Errorf("Validate() accepted %+v", c)
		}
	}
}

// A member that forgot its vote in a restart could vote for another view with the same number.
func TestViewChangeWaitsUntilAMajorityHasSavedItsVotes(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		rafts := startOrdered(t, 3, nil)
		leaderOf(t, rafts)
		before := inOneView(t, rafts)
		survivors := rafts[:2]

		// The failing member must not have the lowest ID. That member would be held up by a second write
		// even if the first one wrongly counted as saved.
		dir := filepath.Dir(rafts[1].dv.cfg.ViewFile)
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		rafts[2].end()
		time.Sleep(3 * viewRetry)
		for _, r := range survivors {
			if view := r.dv.State().Order.View; view != before {
				t.Errorf("member %s installed view %d with a vote that was not saved", r.id, view)
			}
		}

		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		inOneView(t, survivors)
	})
}
