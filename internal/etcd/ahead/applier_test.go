package ahead

import (
	"context"
	"math"
	"slices"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/metricdoc"
)

const currentTerm = 2

// A server stands for raft, the raft loop and the apply loop of one member.
type server struct {
	t    *testing.T
	node *Applier
	log  *raft.MemoryStorage

	raftCommit  uint64
	leads       bool
	limit       uint64
	snapshotDue bool
	// inStatus, if not nil, is called once, while the node asks raft for its status.
	inStatus func()

	applied     uint64
	committed   uint64
	checked     []uint64
	announced   []uint64
	statusCalls int

	saved   chan struct{}
	isAhead chan bool
}

// withServer runs a test in virtual time, with a server that has stored the given entries and applied none.
func withServer(t *testing.T, entries []*raftpb.Entry, test func(*server)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &server{t: t, log: raft.NewMemoryStorage(), limit: math.MaxUint64}
		s.check(s.log.SetHardState(hardState(0)))
		s.check(s.log.Append(entries))

		s.node = New(Config{
			Status: s.Status,
			Log:    s.log,
			Limit:  func() uint64 { return s.limit },
			Check: func(entries []*raftpb.Entry) {
				for _, e := range entries {
					s.checked = append(s.checked, e.GetIndex())
				}
			},
			Announce: func(index uint64) { s.announced = append(s.announced, index) },
		})
		test(s)
	})
}

func (s *server) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *server) Step(_ context.Context, m *raftpb.Message) error {
	s.raftCommit = max(s.raftCommit, m.GetCommit())
	return nil
}

func (s *server) Status() (status raft.Status) {
	s.statusCalls++
	if f := s.inStatus; f != nil {
		s.inStatus = nil
		f()
	}

	status.HardState = hardState(s.raftCommit)
	if s.leads {
		status.RaftState = raft.StateLeader
	}
	return status
}

func (s *server) Applied() uint64             { return s.applied }
func (s *server) SnapshotDue() bool           { return s.snapshotDue }
func (s *server) RaiseCommitted(index uint64) { s.committed = max(s.committed, index) }

func (s *server) Apply(entries []*raftpb.Entry) {
	for _, e := range entries {
		if e.GetIndex() != s.applied+1 {
			s.t.Errorf("entry %d is applied after entry %d", e.GetIndex(), s.applied)
		}
		if e.GetIndex() > s.committed || !slices.Contains(s.checked, e.GetIndex()) {
			s.t.Errorf("entry %d is applied, but the commit index is %d and the checked entries are %v",
				e.GetIndex(), s.committed, s.checked)
		}
		s.applied = e.GetIndex()
	}
}

// beginSync begins a Ready that delivers the given entries, and returns when the apply loop waits for its sync.
func (s *server) beginSync(delivered ...*raftpb.Entry) {
	s.node.BeginReady()
	if len(delivered) > 0 {
		s.applied = max(s.applied, lastIndex(delivered))
	}

	s.saved = make(chan struct{}, 1)
	s.isAhead = make(chan bool, 1)
	go func() { s.isAhead <- s.node.ApplyUntil(s.saved, delivered, s) }()
	synctest.Wait()
}

// endSync ends the Ready, and returns the result of ApplyUntil.
func (s *server) endSync() (isAhead bool) {
	s.saved <- struct{}{}
	return <-s.isAhead
}

// receive passes m to raft, and returns when the apply loop waits again.
func (s *server) receive(m *raftpb.Message) {
	s.check(s.Step(s.t.Context(), m))
	s.node.Stepped(HintOf(m))
	synctest.Wait()
}

// commit makes raft learn from its leader that index is committed.
func (s *server) commit(index uint64) {
	s.receive(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), Commit: new(index)})
}

func (s *server) wantApplied(want uint64) {
	s.t.Helper()
	if s.applied != want {
		s.t.Errorf("the applied index is %d, want %d", s.applied, want)
	}
}

func hardState(commit uint64) *raftpb.HardState {
	return &raftpb.HardState{Term: new(uint64(currentTerm)), Vote: new(uint64(7)), Commit: new(commit)}
}

func entry(index, term uint64, request *pb.InternalRaftRequest) *raftpb.Entry {
	data, err := proto.Marshal(request)
	if err != nil {
		panic(err)
	}
	return &raftpb.Entry{Index: new(index), Term: new(term), Data: data}
}

// puts returns puts of the given term with the indexes from first to last.
func puts(first, last, term uint64) (entries []*raftpb.Entry) {
	for index := first; index <= last; index++ {
		entries = append(entries, entry(index, term, &pb.InternalRaftRequest{Put: &pb.PutRequest{Key: []byte("k")}}))
	}
	return entries
}

func memberChange(index uint64) *raftpb.Entry {
	return &raftpb.Entry{Index: new(index), Term: new(uint64(currentTerm)), Type: raftpb.EntryConfChange.Enum()}
}

func TestEntriesAreAppliedOnceTheyAreCommittedAndStored(t *testing.T) {
	withServer(t, puts(1, 3, currentTerm), func(s *server) {
		s.beginSync()
		s.wantApplied(0)

		s.commit(2)
		s.wantApplied(2)

		// Entries 4 and 5 are those that the raft loop is syncing.
		s.commit(5)
		s.wantApplied(3)
		s.endSync()
	})
}

func TestOnlyLeaderAnnouncesWhatIsCommittedAndStored(t *testing.T) {
	for leads, want := range map[bool][]uint64{true: {2, 3}, false: nil} {
		withServer(t, puts(1, 3, currentTerm), func(s *server) {
			s.leads = leads
			s.beginSync()
			s.commit(2)
			s.commit(5)
			s.endSync()

			if !slices.Equal(s.announced, want) {
				t.Errorf("leads = %v: announced %v, want %v", leads, s.announced, want)
			}
		})
	}
}

func TestAckAppliesNothingThatRaftHasNotCommitted(t *testing.T) {
	withServer(t, puts(1, 3, currentTerm), func(s *server) {
		ack := &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Index: new(uint64(3))}
		s.beginSync()
		s.receive(ack)
		s.wantApplied(0)

		// The second of two followers completes the majority of five voters.
		s.raftCommit = 3
		s.receive(ack)
		s.wantApplied(3)
		s.endSync()
	})
}

func TestCommitThatArrivesBetweenReadysIsNotMissed(t *testing.T) {
	withServer(t, puts(1, 3, currentTerm), func(s *server) {
		s.commit(3)
		s.beginSync()
		s.wantApplied(3)
		s.endSync()
	})
}

// A new leader has replaced the stored entries, and committed its own at the same indexes. The raft loop is
// saving those, and truncates the log while the apply loop is looking at it.
func TestReplacedEntriesAreNotApplied(t *testing.T) {
	for name, truncates := range map[string]bool{"before the truncation": false, "during the truncation": true} {
		t.Run(name, func(t *testing.T) {
			withServer(t, puts(1, 5, currentTerm-1), func(s *server) {
				if truncates {
					s.inStatus = func() { s.check(s.log.Append(puts(2, 2, currentTerm))) }
				}

				s.beginSync()
				s.commit(4)
				s.wantApplied(0)
				s.endSync()
			})
		})
	}
}

func TestOnlyWritesOfKeysAreAppliedAhead(t *testing.T) {
	others := map[string]*raftpb.Entry{
		"member change": memberChange(2),
		"empty entry":   entry(2, currentTerm, new(pb.InternalRaftRequest)),
		"lease grant":   entry(2, currentTerm, &pb.InternalRaftRequest{LeaseGrant: new(pb.LeaseGrantRequest)}),
	}
	for name, other := range others {
		t.Run(name, func(t *testing.T) {
			entries := puts(1, 3, currentTerm)
			entries[1] = other

			withServer(t, entries, func(s *server) {
				s.beginSync()
				s.commit(3)
				s.wantApplied(1)
				s.endSync()
			})
		})
	}
}

func TestNothingIsAppliedBeyondTheLimit(t *testing.T) {
	withServer(t, puts(1, 3, currentTerm), func(s *server) {
		s.limit = 1
		s.beginSync()
		s.commit(3)
		s.wantApplied(1)
		s.endSync()
	})
}

func TestServerIsAheadUntilRaftHasDeliveredAllAppliedEntries(t *testing.T) {
	entries := puts(1, 3, currentTerm)
	withServer(t, entries, func(s *server) {
		s.beginSync()
		s.commit(3)
		if !s.endSync() {
			t.Error("the server is not ahead although raft has delivered nothing")
		}

		s.beginSync(entries[:2]...)
		if !s.endSync() {
			t.Error("the server is not ahead although raft has not delivered entry 3")
		}

		s.beginSync(entries[2])
		if s.endSync() {
			t.Error("the server is ahead although raft has delivered all entries")
		}
	})
}

func TestServerIsNotAheadAfterSnapshotFromLeader(t *testing.T) {
	withServer(t, puts(1, 3, currentTerm), func(s *server) {
		s.beginSync()
		s.commit(3)
		s.endSync()

		s.applied = 100
		s.beginSync()
		if s.endSync() {
			t.Error("the server is still ahead")
		}
	})
}

func TestDueSnapshotLetsReadysCatchUp(t *testing.T) {
	withServer(t, puts(1, 3, currentTerm), func(s *server) {
		s.snapshotDue = true
		s.beginSync()
		s.commit(3)
		s.wantApplied(0)
		s.endSync()
	})
}

func TestReadyWithMemberChangeIsNotDelayed(t *testing.T) {
	entries := append([]*raftpb.Entry{memberChange(1)}, puts(2, 3, currentTerm)...)
	withServer(t, entries, func(s *server) {
		s.beginSync(entries[0])
		s.commit(3)
		s.wantApplied(1)
		s.endSync()
	})
}

// The raft loop would otherwise check the same entries and write the commit index at the same time.
func TestNothingIsTakenOnceRaftLoopHasBegunNextReady(t *testing.T) {
	withServer(t, puts(1, 3, currentTerm), func(s *server) {
		s.inStatus = s.node.BeginReady
		s.beginSync()
		s.commit(3)

		s.wantApplied(0)
		if s.committed != 0 || len(s.checked) != 0 {
			t.Errorf("the commit index is %d and the checked entries are %v, want no change", s.committed, s.checked)
		}
		s.endSync()
	})
}

func TestRaftIsNotAskedWithoutNews(t *testing.T) {
	entries := puts(1, 3, currentTerm)
	withServer(t, entries, func(s *server) {
		s.beginSync(entries[:2]...)
		s.commit(2)
		s.endSync()

		if s.statusCalls != 0 {
			t.Errorf("raft was asked %d times", s.statusCalls)
		}
	})
}

func TestFinalHardStateCoversAppliedEntriesAndKeepsTheVote(t *testing.T) {
	withServer(t, puts(1, 3, currentTerm), func(s *server) {
		if got := s.node.FinalHardState(); got != nil {
			t.Errorf("before anything is applied, the final hard state is %v, want nil", got)
		}

		// After a restart, no Ready has a hard state until that changes.
		s.beginSync()
		s.commit(3)
		s.node.Stored(nil)
		s.endSync()
		if got, want := s.node.FinalHardState(), hardState(3); !proto.Equal(got, want) {
			t.Errorf("the final hard state is %v, want %v", got, want)
		}

		s.node.Stored(hardState(3))
		if got := s.node.FinalHardState(); got != nil {
			t.Errorf("after the commit index was saved, the final hard state is %v, want nil", got)
		}
	})
}

func TestMetricsReferenceIsUpToDate(t *testing.T) {
	metricdoc.Compare(t, "../../../docs/operators/metrics.md", metricdoc.Section{
		Title:     "etcd-dv with applying ahead",
		Collector: appliedAhead,
	})
}
