package survey

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/status"
)

// settleTime is long enough for an election, and for any cause to begin or end.
const settleTime = 10 * time.Second

// A nodeProgram runs a Node with a log in memory.
type nodeProgram struct {
	*raftdv.Node
	dir   string
	delay atomic.Int64 // how long it holds a Ready with entries, as a time.Duration
}

// A nodeGroup holds programs by their IDs.
type nodeGroup map[uint64]*nodeProgram

// startNodes starts the members 1 to n in a synctest bubble, and waits until member 1 leads.
func startNodes(t *testing.T, n uint64, cfg raftdv.Config) nodeGroup {
	g := launchNodes(t, n, cfg)
	time.Sleep(settleTime)
	g[1].TransferLeadership(t.Context(), g[1].Status().Lead, 1)
	time.Sleep(settleTime)
	return g
}

func launchNodes(t *testing.T, n uint64, cfg raftdv.Config) nodeGroup {
	var network memnet.Network
	var peers []raft.Peer
	urls := map[fabric.MemberID]string{}
	for id := uint64(1); id <= n; id++ {
		peers = append(peers, raft.Peer{ID: id})
		urls[fabric.MemberID(id)] = fmt.Sprintf("http://127.0.0.%d:2380", id)
	}

	g := nodeGroup{}
	for id, url := range urls {
		listener, dial, err := network.Attach(url)
		noError(t, err)
		cfg.Dir = t.TempDir()
		cfg.Network = mesh.Config{Peers: urls, Listener: listener, Dial: dial, Logger: slog.New(slog.DiscardHandler)}

		storage := raft.NewMemoryStorage()
		rc := &raft.Config{
			ID: uint64(id), ElectionTick: 10, HeartbeatTick: 1, Storage: storage,
			MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 256, PreVote: true, CheckQuorum: true,
		}
		p := &nodeProgram{dir: cfg.Dir}
		p.Node, err = raftdv.StartNode(rc, peers, cfg)
		noError(t, err)
		t.Cleanup(p.Stop)
		go p.run(t, storage)
		g[uint64(id)] = p
	}
	return g
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (p *nodeProgram) run(t *testing.T, storage *raft.MemoryStorage) {
	for {
		var rd raft.Ready
		select {
		case rd = <-p.Ready():
		case <-p.Done():
			return
		}

		if len(rd.Entries) > 0 {
			select {
			case <-time.After(time.Duration(p.delay.Load())):
			case <-p.Done():
				return
			}
		}
		if !raft.IsEmptyHardState(rd.HardState) {
			_ = storage.SetHardState(rd.HardState)
		}
		_ = storage.Append(rd.Entries)

		for _, e := range rd.CommittedEntries {
			p.apply(t, e)
		}
		p.Advance()
	}
}

func (p *nodeProgram) apply(t *testing.T, e *raftpb.Entry) {
	var cc interface {
		proto.Message
		raftpb.ConfChangeI
	}
	switch e.GetType() {
	case raftpb.EntryConfChange:
		cc = new(raftpb.ConfChange)
	case raftpb.EntryConfChangeV2:
		cc = new(raftpb.ConfChangeV2)
	default:
		return
	}

	if err := proto.Unmarshal(e.GetData(), cc); err != nil {
		t.Error(err)
	}
	p.ApplyConfChange(cc)
}

// assess judges the group from the states of the given members, once they have settled.
func (g nodeGroup) assess(ids ...uint64) *Assessment {
	time.Sleep(settleTime)
	return g.assessNow(ids...)
}

func (g nodeGroup) assessNow(ids ...uint64) *Assessment {
	var e Evidence
	for _, id := range ids {
		e.Answers = append(e.Answers, Answer{States: []status.Member{g[id].State()}})
	}
	return Assess(e)
}

// checkNodes checks the verdict, and which of the members 1 to 3 may stop.
func checkNodes(t *testing.T, a *Assessment, want Verdict, mayStop [3]bool) {
	t.Helper()
	if a.Verdict != want || (want == Healthy && len(a.Problems) > 0) {
		t.Errorf("the group is %s, want %s; its problems are %+v", a.Verdict, want, a.Problems)
	}
	for i, want := range mayStop {
		if err := a.CheckStop(fmt.Sprint(i + 1)); (err == nil) != want {
			t.Errorf("the group is %s, and CheckStop(%d) = %v, want ok = %v", a.Verdict, i+1, err, want)
		}
	}
}

func TestVerdictOnNodesFollowsTheLossOfVoters(t *testing.T) {
	for name, cfg := range map[string]raftdv.Config{
		"defaults":               {},
		"without fast elections": {DisableFastElections: true},
		"with all options":       {OrderedDelivery: true, Audit: true, EarlyCommit: true, QuorumReads: true, PlaceLeader: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := startNodes(t, 3, cfg)
				checkNodes(t, g.assess(1, 2, 3), Healthy, [3]bool{true, true, true})
				checkNodes(t, g.assess(2), Healthy, [3]bool{true, true, true})

				g[1].Stop()
				checkNodes(t, g.assess(2, 3), Degraded, [3]bool{true, false, false})
				checkNodes(t, g.assess(2), Degraded, [3]bool{true, false, false})

				g[3].Stop()
				checkNodes(t, g.assess(2), Unavailable, [3]bool{})
			})
		})
	}
}

func TestNodeThatHasJustStoppedDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startNodes(t, 3, raftdv.Config{})
		time.Sleep(settleTime)
		g[3].Stop()
		synctest.Wait()
		checkNodes(t, g.assessNow(1, 2), Degraded, [3]bool{false, false, true})
	})
}

func TestStoppedNodeThatStillAnswersDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startNodes(t, 3, raftdv.Config{})
		g[1].Stop()
		checkNodes(t, g.assess(1), Unknown, [3]bool{})
		checkNodes(t, g.assess(1, 2, 3), Degraded, [3]bool{true, false, false})
	})
}

func TestNodeWhoseDiskFailsDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startNodes(t, 3, raftdv.Config{})
		probed := filepath.Join(g[3].dir, "dv-probe.tmp")
		noError(t, errors.Join(os.Remove(probed), os.Mkdir(probed, 0o700)))
		checkNodes(t, g.assess(1, 2, 3), Degraded, [3]bool{false, false, true})

		noError(t, os.Remove(probed))
		checkNodes(t, g.assess(1, 2, 3), Healthy, [3]bool{true, true, true})
	})
}

func TestSingleNodeIsUnavailableUntilItLeads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := launchNodes(t, 1, raftdv.Config{})
		time.Sleep(500 * time.Millisecond)
		if a := g.assessNow(1); a.Verdict != Unavailable {
			t.Errorf("before its election, the member is %s", a.Verdict)
		}
		if a := g.assess(1); a.Verdict != Healthy || a.Term != g[1].Status().GetTerm() {
			t.Errorf("the member is %s in term %d, but leads term %d", a.Verdict, a.Term, g[1].Status().GetTerm())
		}
	})
}

func TestNodeWhoseProgramHoldsAReadyDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startNodes(t, 3, raftdv.Config{})
		g[2].delay.Store(int64(time.Hour))
		noError(t, g[1].Propose(t.Context(), []byte("a")))
		checkNodes(t, g.assess(1, 2, 3), Degraded, [3]bool{false, true, false})

		// Nothing is committed any more, so no member lags.
		g[3].delay.Store(int64(time.Hour))
		noError(t, g[1].Propose(t.Context(), []byte("b")))
		checkNodes(t, g.assess(1, 2, 3), Unavailable, [3]bool{})
	})
}

func TestSlowNodeKeepsItsLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startNodes(t, 3, raftdv.Config{})
		g[1].delay.Store(int64(400 * time.Millisecond))

		before := g[1].Status().GetTerm()
		for i := range 100 {
			noError(t, g[1].Propose(t.Context(), fmt.Append(nil, i)))
			time.Sleep(50 * time.Millisecond)
		}
		if s := g[1].Status(); s.RaftState != raft.StateLeader || s.GetTerm() != before {
			t.Errorf("member 1 is %v in term %d, but led term %d", s.RaftState, s.GetTerm(), before)
		}
		checkNodes(t, g.assess(1, 2, 3), Healthy, [3]bool{true, true, true})
	})
}

func TestNoNodeMayStopInAJointConfiguration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startNodes(t, 4, raftdv.Config{})
		noError(t, g[1].ProposeConfChange(t.Context(), &raftpb.ConfChangeV2{
			Transition: raftpb.ConfChangeTransitionJointExplicit.Enum(),
			Changes:    []*raftpb.ConfChangeSingle{{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(4))}},
		}))
		time.Sleep(settleTime)
		g[4].Stop()

		// The new voters could spare a member, but the old ones could not.
		a := g.assess(1, 2, 3)
		checkNodes(t, a, Degraded, [3]bool{})
		if err := a.CheckStop("3"); errors.Is(err, ErrFinal) {
			t.Errorf("CheckStop returns %q, although the change may end", err)
		}

		noError(t, g[1].ProposeConfChange(t.Context(), new(raftpb.ConfChangeV2)))
		checkNodes(t, g.assess(1, 2, 3), Healthy, [3]bool{true, true, true})
	})
}
