package transport

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/peertest"
)

// droppedAfterReadys passes Readys without entries to a leader from leaderWithQueue, and returns how many
// attempts it has reported as dropped since the last call, either to a peer or to its own proposer.
func droppedAfterReadys(tr *Transport) (dropped int) {
	for range 5 {
		tr.Stored(&raft.Ready{})
	}

	tr.driver.mu.Lock()
	defer tr.driver.mu.Unlock()
	for tr.driver.engine.Outbox.Waiting() {
		tr.driver.engine.Next(tr.driver.now())
		dropped++
	}

	dropped += len(tr.proposer.lost)
	tr.proposer.lost = nil
	return dropped
}

func changeAttempt(data string) *raftpb.Message {
	m := attemptOf(joinTerm, data)
	m.Entries[0].Type = raftpb.EntryConfChange.Enum()
	return m
}

// An attempt that is reported before raft has seen it could be committed in addition to its retry.
func TestAttemptIsReportedAsDroppedOnlyAfterRaftHasSeenIt(t *testing.T) {
	type forwardFunc = func(...*raftpb.Message)
	paths := map[string]struct {
		attempts int
		submit   func(t *testing.T, tr *Transport, forward forwardFunc)
	}{
		"own": {
			attempts: 1,
			submit: func(t *testing.T, tr *Transport, _ forwardFunc) {
				if err := tr.Propose(t.Context(), Proposal{Entry: &raftpb.Entry{Data: []byte("a")}}); err != nil {
					t.Fatal(err)
				}
			},
		},
		"forwarded": {
			attempts: 1,
			submit:   func(_ *testing.T, _ *Transport, forward forwardFunc) { forward(attemptOf(joinTerm, "a")) },
		},
		"joined": {
			attempts: 2,
			submit: func(_ *testing.T, _ *Transport, forward forwardFunc) {
				forward(attemptOf(joinTerm, "a"), attemptOf(joinTerm, "b"))
			},
		},
		"held configuration change": {
			attempts: 1,
			submit: func(t *testing.T, tr *Transport, forward forwardFunc) {
				tr.cfg.HoldsConfChanges = true
				forward(changeAttempt("a"))
				if n := droppedAfterReadys(tr); n > 0 {
					t.Errorf("%d attempts were reported as dropped while they were queued", n)
				}
				tr.stepper.stepChange(<-tr.stepper.changes)
			},
		},
	}

	for name, path := range paths {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			tr, forward := leaderWithQueue(t)
			tr.raft = funcRaft{process: func(*raftpb.Message) {
				if n := droppedAfterReadys(tr); n > 0 {
					t.Errorf("%d attempts were reported as dropped while they waited for raft", n)
				}
			}}

			path.submit(t, tr, forward)
			if n := droppedAfterReadys(tr); n != path.attempts {
				t.Errorf("%d attempts were reported after raft had dropped them, want %d", n, path.attempts)
			}
		})
	}
}

func TestConfChangeBeyondTheQueueIsReportedAsDropped(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr, forward := leaderWithQueue(t)
		tr.cfg.HoldsConfChanges = true
		for i := range maxQueuedChanges + 1 {
			forward(changeAttempt(string(rune('a' + i))))
		}

		if n := droppedAfterReadys(tr); n != 1 {
			t.Errorf("%d changes were reported as dropped, want only the one that did not fit", n)
		}
	})
}

// Raft has no Ready while the disk is stuck, but may go on dropping proposals.
func TestFinishedAttemptsAreBoundedWithoutReady(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr, forward := leaderWithQueue(t)
		tr.raft = funcRaft{process: func(*raftpb.Message) {}}
		for range 2*maxFinishedAttempts + 1 {
			forward(attemptOf(joinTerm, "a"))
		}

		if n := len(tr.stepper.finished.attempts); n >= maxFinishedAttempts {
			t.Errorf("%d finished attempts are kept, want fewer than %d", n, maxFinishedAttempts)
		}
	})
}

func TestQueuedAttemptIsReportedAsDroppedOnlyAfterRaftHasSeenIt(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr, forward := leaderWithQueue(t)
		tr.cfg.QueuesAttempts = true
		var queued []*raftpb.Message
		tr.raft = funcRaft{process: func(m *raftpb.Message) { queued = append(queued, m) }}
		wantNoReport := func(*raftpb.Message) {
			if n := droppedAfterReadys(tr); n > 0 {
				t.Errorf("%d attempts were reported as dropped while they waited for raft", n)
			}
		}

		forward(attemptOf(joinTerm, "a"), attemptOf(joinTerm, "b"))
		if err := tr.Propose(t.Context(), Proposal{Entry: &raftpb.Entry{Data: []byte("c")}}); err != nil {
			t.Fatal(err)
		}
		wantNoReport(nil)

		tr.StepAttempts(queued, 0, wantNoReport)
		if n := droppedAfterReadys(tr); n != 3 {
			t.Errorf("%d attempts were reported after raft had dropped them, want 3", n)
		}
	})
}

// An attempt that shared a proposal with one of a later term could be committed in addition to its retry.
func TestQueuedAttemptsShareAProposalOnlyWithinOneTermAndOneAppend(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr, _ := leaderWithQueue(t)
		const limit = 3 * (1 + entryOverhead)
		attempts := []*raftpb.Message{
			attemptOf(4, "a"), attemptOf(5, "b"), attemptOf(4, "c"),
			attemptOf(5, "d"), attemptOf(5, "e"), attemptOf(5, "f"), attemptOf(5, "g"),
			attemptOf(5, strings.Repeat("h", limit)), attemptOf(5, "i"),
		}

		var got []string
		tr.StepAttempts(attempts, limit, func(m *raftpb.Message) {
			summary := fmt.Sprint(m.GetTerm(), ":")
			for _, e := range m.Entries {
				summary += string(e.Data[:1])
			}
			got = append(got, summary)
		})
		if want := []string{"4:a", "5:b", "4:c", "5:def", "5:g", "5:h", "5:i"}; !slices.Equal(got, want) {
			t.Errorf("raft received %q, want %q", got, want)
		}
	})
}
