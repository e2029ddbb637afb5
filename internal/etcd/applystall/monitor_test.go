package applystall

import (
	"testing"
	"testing/synctest"
	"time"
)

type applyProgress struct {
	committed, applied uint64
	locked             bool
}

func (p *applyProgress) CommittedIndex() uint64 { return p.committed }
func (p *applyProgress) AppliedIndex() uint64   { return p.applied }
func (p *applyProgress) DVDatabaseLocked() bool { return p.locked }

func TestApplyIsStalledWhileEntriesAreOverdueOrDatabaseIsLocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var server applyProgress
		stalled := New(&server).Stalled

		for _, step := range []struct {
			name  string
			after time.Duration
			state applyProgress
			want  bool
		}{
			{name: "idle", after: time.Hour},
			{name: "defragmenting", state: applyProgress{locked: true}, want: true},
			{name: "first entry after a long time", after: time.Hour, state: applyProgress{committed: 1}},
			{name: "busy", after: time.Second, state: applyProgress{committed: 9, applied: 5}},
			{name: "overdue", after: 2 * MaxDelay, state: applyProgress{committed: 20, applied: 8}, want: true},
			{name: "still behind", state: applyProgress{committed: 30, applied: 9}, want: true},
			{name: "in time again", after: MaxDelay / 2, state: applyProgress{committed: 31, applied: 30}},
		} {
			time.Sleep(step.after)
			server = step.state
			if got := stalled(); got != step.want {
				t.Errorf("%s: stalled = %v, want %v", step.name, got, step.want)
			}
		}
	})
}
