package failover

import (
	"context"
	"errors"
	"testing"

	"github.com/raftdv/dv/integration/cluster"
)

// leaderTransfer is a lab whose fault is that the leader hands over: about the least
// that a change of leader can take.
type leaderTransfer struct {
	signals
	system *system
}

func (l *leaderTransfer) inject(i int, m *cluster.Member) error {
	st := l.system.statuses(context.Background(), l.system.others(m))[0]
	if st == nil {
		return errors.New("no answer")
	}
	_, err := l.system.clients[m].MoveLeader(context.Background(), st.Header.MemberId)
	return err
}

func (l *leaderTransfer) repair(context.Context, int, *cluster.Member) error { return nil }

// What the measurement adds by itself is logged: it asks every 2 ms.
func TestTrialMeasuresLeadershipTransfer(t *testing.T) {
	p := programs(t)
	l := &leaderTransfer{}
	s, err := openSystem(t.Context(), Stock, p, 3, l)
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	l.system = s
	cfg := DefaultConfig()
	cfg.Deadline = shortDeadline
	for range 3 {
		before := s.view
		all, err := trial(t.Context(), cfg, []*system{s}, 1, warmUp)
		if err != nil {
			t.Fatal(err)
		}
		one := all[0]
		t.Log("from the wish to move the leader to the first write:", one["ms"], "ms")
		if one["not_within"] != 0 || one["terms"] != 1 || one["changes"] != 1 || s.view.leader == before.leader || s.view.term != before.term+1 {
			t.Errorf("%+v: %+v, then %+v", one, before, s.view)
		}
	}
	if err := s.verify(t.Context()); err != nil {
		t.Error(err)
	}
}
