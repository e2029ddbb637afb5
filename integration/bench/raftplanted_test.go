//go:build e2e

package bench

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/bench/hostproc"
	"github.com/raftdv/dv/integration/rig/measure"
)

// A machineBug changes what a follower applies in place of its first proposal. The bug is given the second proposal
// too, which belongs to another client.
type machineBug struct {
	change func(first, second []byte) [][]byte
	want   string // part of the error
}

var machineBugs = map[string]machineBug{
	"applies twice": {
		change: func(a, b []byte) [][]byte { return [][]byte{a, a, b} },
		want:   "applied twice",
	},
	"skips a proposal": {
		change: func(a, b []byte) [][]byte {
			client, seq := parseProposal(a)
			return [][]byte{newProposal(int(client), seq+1, a), b}
		},
		want: "a proposal was lost",
	},
	"reorders": {
		change: func(a, b []byte) [][]byte { return [][]byte{b, a} },
		want:   "in a different order",
	},
	"corrupts": {
		change: func(a, b []byte) [][]byte { a[100] ^= 1; return [][]byte{a, b} },
		want:   "different contents",
	},
	"truncates": {
		change: func(a, b []byte) [][]byte { return [][]byte{a[:20], b} },
		want:   "an entry of 20 bytes",
	},
	"invents a client": {
		change: func(a, b []byte) [][]byte { return [][]byte{newProposal(1000, 1, a), a, b} },
		want:   "client 1000",
	},
}

// electionsEnv names a directory in which each file makes one group seem to hold an election during its first turn.
const electionsEnv = "RAFTDV_TEST_ELECTIONS"

// plantedSystems returns variants of the peer rafthttp, which only the members' processes know.
func plantedSystems() []raftSystem {
	systems := []raftSystem{{name: "elects", start: startElecting}, {name: "loses proposals", start: startLosing}}
	for name, bug := range machineBugs {
		systems = append(systems, raftSystem{name: name, start: bug.start})
	}
	return systems
}

func (bug machineBug) start(env *raftEnv) (*raftMember, error) {
	// The first two proposals to be made are the first of two clients, and are made together.
	var held []byte
	var proposals atomic.Int64
	second := make(chan struct{})

	if apply := env.apply; env.ID == 2 {
		applied := 0
		env.apply = func(data []byte) {
			applied++
			switch applied {
			case 1:
				held = bytes.Clone(data)
			case 2:
				for _, changed := range bug.change(held, data) {
					apply(changed)
				}
			default:
				apply(data)
			}
		}
	}

	m, err := startOnRafthttp(env)
	if err != nil {
		return nil, err
	}
	propose := m.propose
	m.propose = func(data []byte) error {
		err := propose(data)
		if proposals.Add(1) == 2 {
			close(second)
		}
		<-second
		return err
	}
	return m, nil
}

func startElecting(env *raftEnv) (*raftMember, error) {
	m, err := startOnRafthttp(env)
	if err != nil || env.ID != 1 {
		return m, err
	}
	files, _ := filepath.Glob(filepath.Join(os.Getenv(electionsEnv), "*"))
	if len(files) == 0 {
		return m, nil
	}

	var hasApplied atomic.Bool
	apply := env.apply
	env.apply = func(data []byte) {
		hasApplied.Store(true)
		apply(data)
	}

	actual := m.leadership
	m.leadership = func() leadership {
		l := actual()
		if hasApplied.Load() {
			l.term++
		}
		return l
	}
	return m, os.Remove(files[0])
}

func startLosing(env *raftEnv) (*raftMember, error) {
	m, err := startOnRafthttp(env)
	if err == nil {
		m.propose = func([]byte) error { return nil }
	}
	return m, err
}

// plantedComparison returns a comparison of two members with two clients, and the running group of a planted system.
func plantedComparison(t *testing.T, system string) (*raftComparison, *contender) {
	cfg := shortRaft(t)
	cfg.Members = []int{2}
	cfg.InFlight = []int{2}
	cfg.Duration = time.Millisecond

	c := &raftComparison{cfg: &cfg, cell: cfg.raftCells()[0]}
	s := &contender{System: measure.System{Name: system}}
	if err := c.open(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.close() })
	return c, s
}

func TestRaftBenchmarkDetectsFaultySystem(t *testing.T) {
	for name, bug := range machineBugs {
		t.Run(name, func(t *testing.T) {
			c, s := plantedComparison(t, name)
			if err := c.takeTurn(t.Context(), s); !strings.Contains(fmt.Sprint(err), bug.want) {
				t.Errorf("got %v, want an error with %q", err, bug.want)
			}
		})
	}
}

func TestRaftBenchmarkFailsWhenCommitsStop(t *testing.T) {
	c, s := plantedComparison(t, "loses proposals")
	s.group.stallTimeout = 50 * time.Millisecond
	if err := c.takeTurn(t.Context(), s); !strings.Contains(fmt.Sprint(err), "no entry was applied") {
		t.Errorf("got %v, want an error about the lack of progress", err)
	}
}

func TestMembersMustHaveAppliedTheAcknowledgedProposals(t *testing.T) {
	clients := measure.Numbers{statusAcknowledgedTally: float64(tally{2, 2}.checksum())}
	for _, applied := range []tally{{2, 1}, {2, 3}, {1, 3}} {
		member := measure.Numbers{statusAppliedTally: float64(applied.checksum())}
		if err := checkHistories(hostproc.Answers{member, member}, clients); err == nil {
			t.Errorf("the members have applied %v instead of [2 2], but that was not noticed", applied)
		}
	}
}

func planElections(t *testing.T, n int) {
	dir := t.TempDir()
	t.Setenv(electionsEnv, dir)
	for i := range n {
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint(i)), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRaftBenchmarkRepeatsMeasurementWhenLeaderChanges(t *testing.T) {
	planElections(t, 1)
	c, s := plantedComparison(t, "elects")

	// An overloaded machine may cause more than one repetition.
	if err := c.takeTurn(t.Context(), s); err != nil || c.repeats < 1 || len(s.Pairs) != 1 {
		t.Errorf("got %d measurements after %d repeats and the error %v, want one after a repeat", len(s.Pairs), c.repeats, err)
	}
}

func TestRaftBenchmarkGivesUpWithoutStableLeader(t *testing.T) {
	planElections(t, 2)
	c, s := plantedComparison(t, "elects")
	c.repeats = maxRepeats - 1

	if err := c.takeTurn(t.Context(), s); !errors.Is(err, errDisturbed) || len(s.Pairs) > 0 {
		t.Errorf("got %d measurements and the error %v, want none and errDisturbed", len(s.Pairs), err)
	}
}
