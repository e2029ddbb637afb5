//go:build e2e

package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/integration/rig/measure"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"
)

// oneRaft returns a configuration for one short measurement of three members.
func oneRaft(inFlight ...int) RaftConfig {
	cfg := DefaultRaft()
	cfg.Members, cfg.InFlight, cfg.Pairs, cfg.Duration = []int{3}, inFlight, 1, 150*time.Millisecond
	return cfg
}

func openRaftTest(t *testing.T, sys *system, n, clients int) *raftGroup {
	t.Helper()
	g, err := openRaft(t.Context(), sys, n, clients, defaultSize, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.close)
	return g
}

// runRaftTest measures a new group with inFlight clients. It retries if the leader changes, which
// happens when an overloaded machine stalls the members for a second.
func runRaftTest(t *testing.T, makeSystem func() *system, inFlight int, d time.Duration) (f measure.Numbers, err error) {
	t.Helper()
	for range maxRepeats {
		var g *raftGroup
		if g, err = openRaft(t.Context(), makeSystem(), 3, inFlight, defaultSize, nil); err != nil {
			return f, err
		}
		f, err = g.run(t.Context(), inFlight, d)
		g.close()
		if !errors.Is(err, errDisturbed) {
			break
		}
	}
	return f, err
}

func TestRaftGroupCommitsEntriesOverEveryTransport(t *testing.T) {
	cfg := oneRaft(8)
	cfg.Ports, cfg.Scheme = Ports(), BothSchemes
	var got []measure.Result
	if err := RunRaft(t.Context(), cfg, func(r measure.Result) { got = append(got, r) }); err != nil {
		t.Fatal(err)
	}
	if len(got) != 2*len(Ports()) {
		t.Fatalf("got %d results, want two per transport: %+v", len(got), got)
	}
	for i, r := range got {
		name := Ports()[i/2]
		want := map[string]any{
			"port":      name,
			"scheme":    schemeName(i%2 == 1),
			"in_flight": 8,
			"size":      defaultSize,
			"members":   3,
		}
		unchecked := cmpopts.IgnoreMapEntries(func(key string, _ any) bool { return want[key] == nil })
		if diff := cmp.Diff(want, r.Setting, unchecked); diff != "" {
			t.Errorf("%s: the setting differs (-want +got):\n%s", name, diff)
		}
		if len(r.Ratio) != 4 {
			t.Errorf("%s: got the ratios %v, want 4", name, r.Ratio)
		}

		for _, n := range []measure.Numbers{r.Ours, r.Base} {
			// Each commit among three members requires at least one MsgApp that carries the entry.
			if got := n["bytes_per_commit"]; got < defaultSize {
				t.Errorf("%s: bytes_per_commit = %v, want at least %d", name, got, defaultSize)
			}
			if n["p99_us"] < n["p50_us"] {
				t.Errorf("%s: p99_us = %v, want at least the median of %v", name, n["p99_us"], n["p50_us"])
			}
			for _, metric := range []string{"commits_per_s", "p50_us", "cpu_us", "messages_per_commit"} {
				if n[metric] <= 0 {
					t.Errorf("%s: %s = %v, want a positive number", name, metric, n[metric])
				}
			}
		}
		if own := slices.Contains([]string{"udp", "stream", "shm"}, name); own != (r.Ours["wire_bytes_per_commit"] >= defaultSize) {
			t.Errorf("%s: %v bytes sent per commit, want at least the size of an entry for a raftdv transport and no figure for rafthttp",
				name, r.Ours["wire_bytes_per_commit"])
		}
	}
}

// plantedEntries returns a rafthttp transport with an injected bug. The function change is applied
// to every nth MsgApp that carries a proposal, and may also inject messages into raft.
func plantedEntries(n uint64, change func(p rafthttp.Raft, m *raftpb.Message)) *system {
	s := stockSystem("planted")
	open := s.open
	s.open = func(p memberParams) (rafthttp.Transporter, error) {
		tr, err := open(p)
		var count atomic.Uint64
		return &plantedTransport{tr, func(msgs []*raftpb.Message) []*raftpb.Message {
			msgs = slices.Clone(msgs)
			for i, m := range msgs {
				if hasData(m) && count.Add(1)%n == 0 {
					msgs[i] = proto.Clone(m).(*raftpb.Message)
					change(p.raft, msgs[i])
				}
			}
			return msgs
		}}, err
	}
	return s
}

// A transport that alters the replicated log must fail the measurement instead of producing a
// result.
func TestRaftBenchmarkDetectsAlteredEntries(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(rafthttp.Raft, *raftpb.Message)
		want   []string // the error must contain one of these
	}{
		"drops a payload": {
			func(_ rafthttp.Raft, m *raftpb.Message) { m.Entries[0].Data = nil },
			[]string{"a proposal was lost", "differs", "were applied"},
		},
		"corrupts": {
			func(_ rafthttp.Raft, m *raftpb.Message) { m.Entries[0].Data[100] ^= 1 },
			[]string{"differs for the first time after entry", "differs after entry"},
		},
		"truncates": {
			func(_ rafthttp.Raft, m *raftpb.Message) { m.Entries[0].Data = m.Entries[0].Data[:20] },
			[]string{"has 20 bytes, proposals have 256"},
		},
		"repeats an old entry": {func(_ rafthttp.Raft, m *raftpb.Message) {
			client, seq := parseProposal(m.Entries[0].Data)
			m.Entries[0].Data = proposal(int(client), seq-1, defaultSize)
		}, []string{"applied twice or out of order"}},
		"duplicates a proposal": {func(r rafthttp.Raft, m *raftpb.Message) {
			again := &raftpb.Message{Type: raftpb.MsgProp.Enum(), From: m.From, Entries: []*raftpb.Entry{{Data: m.Entries[0].Data}}}
			go r.Process(context.Background(), again) // Process returns an error if raft has stopped.
		}, []string{"applied twice", "was not waiting for it", "got an acknowledgement of proposal"}},
		"invents a client": {func(r rafthttp.Raft, m *raftpb.Message) {
			again := &raftpb.Message{
				Type:    raftpb.MsgProp.Enum(),
				From:    m.From,
				Entries: []*raftpb.Entry{{Data: proposal(1000, 1, defaultSize)}},
			}
			go r.Process(context.Background(), again)
		}, []string{"is a proposal of client 1000, but there are only 32"}},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := runRaftTest(t, func() *system { return plantedEntries(50, tc.change) }, 32, 300*time.Millisecond)
			if err == nil || errors.Is(err, errDisturbed) ||
				!slices.ContainsFunc(tc.want, func(w string) bool { return strings.Contains(err.Error(), w) }) {
				t.Errorf("got %v, want an error with one of %q", err, tc.want)
			}
		})
	}
}

// hasData reports whether m carries a proposal.
func hasData(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgApp && len(m.Entries) > 0 && len(m.Entries[0].Data) > 0
}

// One member receives the entries of two clients in swapped order, but still applies each entry
// exactly once.
func TestRaftBenchmarkDetectsReorderedEntries(t *testing.T) {
	swaps := func() *system { return planted("swaps", swapTwo) }
	if _, err := runRaftTest(t, swaps, 32, 300*time.Millisecond); err == nil || !strings.Contains(err.Error(), "the applied log differs") {
		t.Errorf("got %v, want an error about differing logs", err)
	}
}

func swapTwo(msgs []*raftpb.Message) []*raftpb.Message {
	first := slices.IndexFunc(msgs, hasData)
	if first < 0 {
		return msgs
	}
	for i := first + 1; i < len(msgs); i++ {
		if !hasData(msgs[i]) || msgs[i].GetTo() != msgs[first].GetTo() {
			continue
		}

		// Only neighbors from two clients can change places without breaking a client's own order.
		one, _ := parseProposal(msgs[first].Entries[0].Data)
		other, _ := parseProposal(msgs[i].Entries[0].Data)
		if one != other && msgs[i].GetIndex() == msgs[first].GetIndex()+1 {
			msgs = slices.Clone(msgs)
			a, b := proto.Clone(msgs[first]).(*raftpb.Message), proto.Clone(msgs[i]).(*raftpb.Message)
			a.Entries[0].Data, b.Entries[0].Data = b.Entries[0].Data, a.Entries[0].Data
			msgs[first], msgs[i] = a, b
			return msgs
		}
	}
	return msgs
}

// Raft recovers from these faults itself, so they must not fail the measurement.
func TestRaftToleratesLostDuplicatedAndLateMessages(t *testing.T) {
	var mu sync.Mutex
	var kept []*raftpb.Message
	for name, change := range map[string]func([]*raftpb.Message) []*raftpb.Message{
		"drops":      func(m []*raftpb.Message) []*raftpb.Message { return m[1:] },
		"duplicates": func(m []*raftpb.Message) []*raftpb.Message { return append(m, m[0]) },
		"reorders": func(m []*raftpb.Message) []*raftpb.Message {
			mu.Lock()
			defer mu.Unlock()
			m, kept = append(kept, m...), m[:1]
			return m
		},
	} {
		t.Run(name, func(t *testing.T) {
			var n atomic.Uint64
			if f, err := runRaftTest(t, func() *system {
				return planted(name, func(m []*raftpb.Message) []*raftpb.Message {
					if len(m) == 0 || n.Add(1)%200 != 0 {
						return m
					}
					return change(slices.Clone(m))
				})
			}, 8, time.Second); err != nil || f["commits_per_s"] <= 0 {
				t.Errorf("%+v, %v", f, err)
			}
		})
	}
}

// campaigns returns a rafthttp transport that forces leader changes. Whenever the function when
// returns true for an outgoing MsgApp with a proposal, the transport also sends a MsgTimeoutNow to
// that follower.
func campaigns(when func(m *raftpb.Message) bool) *system {
	return planted("campaigner", func(msgs []*raftpb.Message) []*raftpb.Message {
		for _, m := range msgs {
			if hasData(m) && when(m) {
				return append(slices.Clone(msgs), &raftpb.Message{
					Type: raftpb.MsgTimeoutNow.Enum(), From: m.From, To: m.To, Term: m.Term,
				})
			}
		}
		return msgs
	})
}

// A measurement during which the leader changed is discarded and repeated, and the repetition is
// counted.
func TestRaftBenchmarkRepeatsMeasurementWhenLeaderChanges(t *testing.T) {
	var once atomic.Bool
	cfg := oneRaft()
	var progress []string
	cfg.Progress = func(format string, _ ...any) { progress = append(progress, format) }
	p := port{name: "campaigner", make: func(time.Duration) *system {
		return campaigns(func(*raftpb.Message) bool { return once.CompareAndSwap(false, true) })
	}}
	r, err := runRaftCell(t.Context(), cfg, cell{p, 3, false, 4}, nil)
	// An overloaded machine may cause more than one repetition.
	if err != nil || r.Setting["repeats"].(int) < 1 || r.Ours["commits_per_s"] <= 0 {
		t.Errorf("%+v, %v", r, err)
	}
	if len(progress) != r.Setting["repeats"] || len(progress) == 0 || !strings.Contains(progress[0], "repeating the measurement") {
		t.Errorf("progress messages = %q, want one for each repetition", progress)
	}
}

// A group that cannot keep a leader fails, after a bounded number of attempts.
func TestRaftBenchmarkGivesUpWithoutStableLeader(t *testing.T) {
	cfg := oneRaft()
	opened := 0
	p := port{name: "campaigner", make: func(time.Duration) *system {
		opened++
		return campaigns(func(*raftpb.Message) bool { return true })
	}}
	_, err := runRaftCell(t.Context(), cfg, cell{p, 3, false, 1}, nil)
	if !errors.Is(err, errLeaderChanged) || opened < 2 || opened > maxRepeats+1 {
		t.Errorf("opened %d groups and got %v, want errLeaderChanged after a bounded number of attempts", opened, err)
	}
}

func TestRaftGroupWithPausedTicksSendsNothingAndKeepsItsLeader(t *testing.T) {
	var err error
	for range maxRepeats {
		if err = pauses(t); !errors.Is(err, errDisturbed) {
			break
		}
	}
	if err != nil {
		t.Error(err)
	}
}

func pauses(t *testing.T) error {
	g, err := openRaft(t.Context(), stockSystem("stock"), 3, 1, defaultSize, nil)
	if err != nil {
		return err
	}
	defer g.close()
	lead, term := g.lead.Load(), g.leading().node.Status().GetTerm()
	if _, err := g.run(t.Context(), 1, 50*time.Millisecond); err != nil {
		return err
	}
	// Wait for the messages in flight to drain, and then for two periods of three ticks without
	// traffic.
	before, tick := g.traffic(), time.NewTicker(3*raftTick)
	defer tick.Stop()
	for rounds, quiet := 0, 0; quiet < 2; rounds++ {
		<-tick.C
		if now := g.traffic(); now != before {
			before, quiet = now, 0
		} else {
			quiet++
		}
		if rounds > 50 {
			return errors.New("the raft group keeps sending messages although its ticks are paused")
		}
	}
	if _, err := g.run(t.Context(), 1, 50*time.Millisecond); err != nil {
		return err
	}
	if g.traffic() == before {
		return errors.New("the raft group sent no messages during a measurement, so its silence while paused proves nothing")
	}
	if now := g.leading().node.Status(); g.lead.Load() != lead || now.GetTerm() != term {
		return fmt.Errorf("leadership changed from member %d in term %d to member %d in term %d", lead, term, g.lead.Load(), now.GetTerm())
	}
	return nil
}

func TestRaftBenchmarkFailsWhenCommitsStop(t *testing.T) {
	var silent atomic.Bool
	g := openRaftTest(t, planted("silent", func(m []*raftpb.Message) []*raftpb.Message {
		if silent.Load() {
			return nil
		}
		return m
	}), 3, 2)
	g.stallTimeout = 200 * time.Millisecond
	silent.Store(true)
	if _, err := g.run(t.Context(), 2, time.Minute); err == nil || !strings.Contains(err.Error(), "no entry was committed") {
		t.Error(err)
	}
}

func TestRunRaftCanBeInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	stop := errors.New("enough")
	cfg := oneRaft(1)
	cfg.Ports, cfg.Duration = []string{"stream"}, time.Hour
	cfg.Progress = func(string, ...any) { time.AfterFunc(300*time.Millisecond, func() { cancel(stop) }) }
	err := RunRaft(ctx, cfg, func(measure.Result) { t.Error("an interrupted run reported a result") })
	if !errors.Is(err, stop) {
		t.Error(err)
	}
}

func TestRaftConfigListsAllErrors(t *testing.T) {
	if err := DefaultRaft().Validate(); err != nil {
		t.Errorf("Validate() of the defaults = %v, want nil", err)
	}
	if d := DefaultRaft().Estimate(); d < time.Minute || d > 3*time.Minute {
		t.Errorf("Estimate() of the defaults = %v, want one to three minutes", d)
	}
	err := RaftConfig{
		Config{Ports: []string{"pigeon", "udp", "udp"}, Members: []int{1}, Size: 3, Scheme: "wax", Pairs: -1, Duration: -1},
		[]int{0, maxInFlight + 1},
	}.Validate()
	for _, want := range []string{
		`"pigeon" is unknown: use any of shm, udp, stream, rafthttp`, `"udp" is listed twice`,
		"1 members",
		"0 proposals",
		"16385 proposals",
		"3 bytes",
		`"wax" is unknown: use both, http, https`,
		"-1 pairs",
		"the duration -1ns",
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error does not mention %s: %v", want, err)
		}
	}
}
