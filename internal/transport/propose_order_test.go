package transport

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/peertest"
)

// A listSubmitter collects calls, unless err is set.
type listSubmitter struct {
	calls []*Call
	err   error
}

func (s *listSubmitter) Wake() {}

func (s *listSubmitter) Queue(_ context.Context, c *Call) error {
	if s.err == nil {
		s.calls = append(s.calls, c)
	}
	return s.err
}

// orderingLeader returns a leader whose proposals go to a listSubmitter, and a function that proposes a number.
func orderingLeader(t *testing.T) (*Transport, *listSubmitter, func(int) error) {
	tr, _ := leaderWithQueue(t)
	s := new(listSubmitter)
	tr.cfg.OrderProposals = true
	tr.cfg.Submitter = s

	return tr, s, func(i int) error {
		data := []byte(strconv.Itoa(i))
		return tr.Propose(t.Context(), Proposal{
			Entry:        &raftpb.Entry{Data: data},
			LimitedBytes: uint64(len(data)),
			Until:        time.Now().Add(time.Minute),
		})
	}
}

func wantEmptyIntake(t *testing.T, tr *Transport) {
	t.Helper()
	if a := &tr.proposer.intake; len(a.slots) != 0 || a.pending.Load() != 0 {
		t.Errorf("%d calls and %d bytes still count as waiting", len(a.slots), a.pending.Load())
	}
}

func TestProposeBlocksWhileTooManyCallsWait(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr, s, propose := orderingLeader(t)
		for i := range maxWaitingCalls {
			if err := propose(i); err != nil {
				t.Fatal(err)
			}
		}
		calls := s.calls

		result := make(chan error, 1)
		go func() { result <- propose(maxWaitingCalls) }()
		if synctest.Wait(); len(result) > 0 {
			t.Fatal("a call beyond the limit has returned")
		}

		attempts := tr.Submit(calls, nil)
		if err := <-result; err != nil {
			t.Fatal(err)
		}
		attempts = tr.Submit(s.calls[maxWaitingCalls:], attempts)

		if len(attempts) != maxWaitingCalls+1 {
			t.Fatalf("Submit has returned %d attempts, want %d", len(attempts), maxWaitingCalls+1)
		}
		for i, m := range attempts {
			if got := string(m.Message.Entries[0].Data); got != strconv.Itoa(i) {
				t.Fatalf("attempt %d is for call %s", i, got)
			}
		}
		wantEmptyIntake(t, tr)
	})
}

func TestCallThatIsNotQueuedLeavesNothingBehind(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr, s, propose := orderingLeader(t)
		s.err = raft.ErrStopped
		if err := propose(1); !errors.Is(err, s.err) {
			t.Errorf("Propose returned %v, want the error of Queue", err)
		}
		wantEmptyIntake(t, tr)
	})
}
