package engine

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// forward proposes an entry with the given ID and size, and returns the IDs of the attempts that must be sent now.
func (p *testEngine) forward(id byte, size int) []byte {
	p.t.Helper()
	entry := &raftpb.Entry{Data: make([]byte, size)}
	entry.Data[0] = id

	_, frames, bound := p.Propose(p.now(), entry, time.Hour, id, nil)
	if !bound {
		p.t.Fatalf("proposal %d is no attempt", id)
	}
	return proposedIDs(frames)
}

func proposedIDs(frames []Frame) (ids []byte) {
	for _, f := range frames {
		if f.M.GetType() == raftpb.MsgProp {
			ids = append(ids, f.M.Entries[0].Data[0])
		}
	}
	return ids
}

// newBusyFollower returns a follower of member 1 that has sent the attempts from 201 on, and has batched 1 and 2.
func newBusyFollower(t *testing.T) *testEngine {
	p := newAttemptEngine(t, 2)
	for i := range byte(busyAttempts) {
		if sent := p.forward(201+i, 1); len(sent) != 1 {
			t.Fatalf("with %d attempts open, a new one was not sent at once", i)
		}
	}

	for _, id := range []byte{1, 2} {
		if sent := p.forward(id, 1); sent != nil || p.Proposals.Batched() != int(id) {
			t.Fatalf("attempt %d: sent %v and batched %d, want none and %[1]d", id, sent, p.Proposals.Batched())
		}
	}
	return p
}

func TestBatchedAttemptsAreSentOnceAndInOrder(t *testing.T) {
	for name, c := range map[string]struct {
		do   func(p *testEngine) []byte
		want []byte
	}{
		"taken": {
			do:   func(p *testEngine) []byte { return proposedIDs(p.Proposals.TakeBatch(nil)) },
			want: []byte{1, 2},
		},
		"before a large attempt": {
			do:   func(p *testEngine) []byte { return p.forward(3, maxBatchableBytes+1) },
			want: []byte{1, 2, 3},
		},
		"before an attempt for rafthttp": {
			do: func(p *testEngine) []byte {
				p.Link(p.now(), 1, udp, false)
				p.Link(p.now(), 1, stream, false)
				p.at += maxRouteWait
				return p.forward(3, 1)
			},
			want: []byte{1, 2, 3},
		},
		"before an attempt of a member that is no longer busy": {
			do: func(p *testEngine) []byte {
				for i := range byte(busyAttempts) {
					p.commits(entryWithID(201+i, 5))
				}
				return p.forward(3, 1)
			},
			want: []byte{1, 2, 3},
		},
		"before a proposal that raft forwards": {
			do: func(p *testEngine) []byte {
				m := message(raftpb.MsgProp, 2, 1, 0)
				m.Term = nil
				m.Entries = []*raftpb.Entry{entryWithID(3, 0)}
				return proposedIDs(p.Send(p.now(), []*raftpb.Message{m}, nil))
			},
			want: []byte{1, 2, 3},
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newBusyFollower(t)
			if got := c.do(p); !slices.Equal(got, c.want) {
				t.Errorf("sent %v, want %v", got, c.want)
			}
			if again := proposedIDs(p.Proposals.TakeBatch(nil)); again != nil {
				t.Errorf("sent %v afterwards, want none", again)
			}
		})
	}
}

func TestFullBatchIsSentAtOnce(t *testing.T) {
	p := newBusyFollower(t)
	for id := byte(3); id < maxBatchedAttempts; id++ {
		if sent := p.forward(id, 1); sent != nil {
			t.Fatalf("sent %v before the batch was full", sent)
		}
	}

	if sent := p.forward(maxBatchedAttempts, 1); len(sent) != maxBatchedAttempts {
		t.Errorf("sent %d attempts, want %d", len(sent), maxBatchedAttempts)
	}
}

func TestOverloadedFollowerBatchesNothing(t *testing.T) {
	p := newBusyFollower(t)
	for open := busyAttempts + 3; open <= overloadAttempts+2; open++ {
		p.Proposals.TakeBatch(nil)
		if sent := p.forward(byte(open), 1); (sent != nil) != (open > overloadAttempts) {
			t.Fatalf("with %d attempts open, sent %v", open, sent)
		}
	}
}

// The retry may already be committed when the batch is sent, so the new leader must not append the batch too.
func TestBatchedAttemptKeepsItsTermAndLeader(t *testing.T) {
	p := newBusyFollower(t)
	p.follows(3, 6)
	p.commits(entryWithID(100, 6))
	if lost := p.Take().Lost; !slices.Contains(lost, LostAttempt{Tag: byte(1), Reason: RetryTermEnded}) {
		t.Fatalf("the lost attempts are %v, want the batched ones too", lost)
	}

	frames := p.Proposals.TakeBatch(nil)
	if len(frames) != 2 {
		t.Fatalf("the batch has %d frames, want 2", len(frames))
	}
	for _, f := range frames {
		if f.To != 1 || f.M.GetTerm() != 5 {
			t.Errorf("an attempt goes to member %d with term %d, want member 1 and term 5", f.To, f.M.GetTerm())
		}
	}
}
