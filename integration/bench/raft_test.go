//go:build e2e

package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// shortRaft returns a configuration for one short measurement of three members.
func shortRaft(t *testing.T) RaftConfig {
	cfg := DefaultRaft()
	cfg.Command = []string{os.Args[0], memberArg}
	cfg.Ports = []string{"udp"}
	cfg.Members = []int{3}
	cfg.InFlight = []int{8}
	cfg.Pairs = 1
	cfg.Duration = 30 * time.Millisecond
	cfg.Progress = t.Logf
	return cfg
}

// runRaft returns the results of a run, and checks the metrics that all systems have.
func runRaft(t *testing.T, cfg RaftConfig) (results []measure.Result) {
	t.Helper()
	if err := RunRaft(t.Context(), cfg, func(r measure.Result) { results = append(results, r) }); err != nil {
		t.Fatal(err)
	}

	for _, r := range results {
		if r.Pairs != cfg.Pairs || len(r.Ratio) != 4 {
			t.Errorf("%s: got %d pairs and the ratios %v, want %d pairs and 4 ratios: %s", r.Name, r.Pairs, r.Ratio, cfg.Pairs, r.Skipped)
		}
		for _, n := range []measure.Numbers{r.Ours, r.Base} {
			if n["p99_us"] < n["p50_us"] {
				t.Errorf("%s: p99_us = %v, want at least the median of %v", r.Name, n["p99_us"], n["p50_us"])
			}
		}
	}
	return results
}

func TestRaftGroupCommitsEntriesOverEveryTransport(t *testing.T) {
	cfg := shortRaft(t)
	cfg.Ports = Ports()
	cfg.InFlight = []int{1}
	results := runRaft(t, cfg)
	if len(results) != len(Ports()) {
		t.Fatalf("got %d results, want one per transport: %+v", len(results), results)
	}

	for i, r := range results {
		port := Ports()[i]
		if want := port + ", 3 members, http, 1 in flight"; r.Name != want || r.Systems != [2]string{"port", "rafthttp"} {
			t.Errorf("got %q for %q, want %q for port and rafthttp", r.Name, r.Systems, want)
		}
		want := map[string]any{
			"port": port, "members": 3, "scheme": "http", "size": defaultSize, "in_flight": 1, "repeats": r.Setting["repeats"],
			"disk": "none", "rtt": "0s", "clients": "leader", "rate": 0, "bbolt": false,
		}
		if diff := cmp.Diff(want, r.Setting); diff != "" {
			t.Errorf("%s: the setting differs (-want +got):\n%s", port, diff)
		}

		// Each commit among three members requires at least one MsgApp that carries the entry.
		for _, n := range []measure.Numbers{r.Ours, r.Base} {
			if n["messages_per_commit"] <= 0 || n["bytes_per_commit"] < defaultSize/2 {
				t.Errorf("%s: got %v, want messages that carry the entries", port, n)
			}
		}
		if _, ok := r.Ours["wire_bytes_per_commit"]; ok != (port != PortRafthttp) {
			t.Errorf("%s: got %v, want the bytes on the network exactly for a raftdv transport", port, r.Ours)
		}
	}
}

func TestEverySystemIsComparedWithEveryPeerOnEmulatedDisksAndLinks(t *testing.T) {
	testenv.Require(t, slices.Concat(testenv.SlowDisks(), testenv.TUN())...)
	const sync = 10 * time.Millisecond
	const rtt = 20 * time.Millisecond

	cfg := shortRaft(t)
	cfg.Systems = RaftSystems()
	cfg.Peers = RaftPeers()
	cfg.Scheme = HTTPS
	cfg.Disk = fmt.Sprint("sync:", sync)
	cfg.RTT = rtt

	results := runRaft(t, cfg)
	if want := len(cfg.Systems) * len(cfg.Peers); len(results) != want {
		t.Fatalf("got %d results, want %d", len(results), want)
	}

	// A commit needs a round trip and a follower's sync, which can be a fifth shorter than the mean.
	least := microseconds(rtt + sync*4/5)
	for _, r := range results {
		if got := min(r.Ours["p50_us"], r.Base["p50_us"]); got < least {
			t.Errorf("%s: a commit takes %v µs, want at least %v", r.Name, got, least)
		}
	}
}

func TestReplicaAndHashicorpHaveReadsAndRecoveries(t *testing.T) {
	testenv.Require(t, testenv.SlowDisks()...)
	for row, metric := range map[string]string{
		"read-64": "reads_per_s", "restart": "recovery_ms", "catch-up": "recovery_ms", "snapshot": "recovery_ms",
	} {
		t.Run(row, func(t *testing.T) {
			cfg := shortRaft(t)
			cfg.Systems = []string{"node", "replica"}
			cfg.Peers = RaftPeers()
			cfg.Rows = []string{row}

			var results []measure.Result
			if err := RunRaft(t.Context(), cfg, func(r measure.Result) { results = append(results, r) }); err != nil {
				t.Fatal(err)
			}
			if len(results) != 1 || results[0].Ours[metric] <= 0 || results[0].Base[metric] <= 0 {
				t.Errorf("got %+v, want one comparison of %s", results, metric)
			}
		})
	}
}

func TestArrivalsAtAFollowerAreMeasuredWithoutPeersThatRefuseThem(t *testing.T) {
	cfg := shortRaft(t)
	cfg.Systems = []string{"node"}
	cfg.Peers = RaftPeers()
	cfg.Clients = AtFollower
	cfg.Rate = 500

	results := runRaft(t, cfg)
	const want = "udp, 3 members, http, 500 arrivals a second at a follower, node against rafthttp"
	if len(results) != 1 || results[0].Name != want {
		t.Errorf("got %+v, want only %q", results, want)
	}
}

func TestArrivalsHaveTheirRateAndAreNeverEarly(t *testing.T) {
	const rate = 100_000
	const count = 2000

	arrivals := make(chan time.Time, count)
	if err := generateArrivals(rate, 1, arrivals, func() bool { return len(arrivals) == count }); err != nil {
		t.Fatal(err)
	}
	end := time.Now()

	var gaps measure.Values
	last := <-arrivals
	for range count - 1 {
		due := <-arrivals
		gaps = append(gaps, due.Sub(last).Seconds()*rate)
		last = due
	}

	// The median of an exponential distribution is 0.69 times its mean.
	if mean, median := gaps.Stat("mean"), gaps.Stat("p50"); mean < 0.9 || mean > 1.1 || median < 0.6 || median > 0.8 {
		t.Errorf("the gaps have the mean %.2f and the median %.2f, want about 1 and 0.69", mean, median)
	}
	if end.Before(last) {
		t.Errorf("the last arrival came %v early", last.Sub(end))
	}
}

func TestRunRaftCanBeInterruptedAndLeavesNoFiles(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	stop := errors.New("enough")

	cfg := shortRaft(t)
	cfg.Rate = minRate
	cfg.Duration = time.Hour
	cfg.Dir = t.TempDir()
	cfg.Progress = func(string, ...any) { time.AfterFunc(300*time.Millisecond, func() { cancel(stop) }) }

	err := RunRaft(ctx, cfg, func(measure.Result) { t.Error("an interrupted run reported a result") })
	if !errors.Is(err, stop) {
		t.Error(err)
	}
	if files, _ := os.ReadDir(cfg.Dir); len(files) > 0 {
		t.Errorf("the run has left %v", files)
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
		Config: Config{
			Ports: []string{"pigeon", "udp", "udp", "rafthttp"}, Members: []int{1}, Size: 3, Scheme: "wax", Pairs: -1, Duration: -1,
		},
		RaftSetting: RaftSetting{Disk: "tape", RTT: -2, Clients: "home", Rate: 1},
		Systems:     []string{"node", "node", "hashicorp"},
		Peers:       []string{"paxos"},
		Rows:        []string{"last"},
		InFlight:    []int{0, maxInFlight + 1},
	}.Validate()
	for _, want := range []string{
		`"pigeon" is unknown: use any of shm, udp, stream, rafthttp`,
		`"udp" is listed twice`,
		"1 members",
		"0 proposals",
		"16385 proposals",
		"3 bytes",
		`"wax" is unknown: use both, http, https`,
		"-1 pairs",
		"the duration -1ns",
		`"tape"`,
		"round-trip time -2ns",
		`"home" is unknown`,
		"rate of 1 ",
		`system "node" is listed twice`,
		`system "hashicorp" is unknown`,
		`peer "paxos" is unknown`,
		`row "last" is unknown`,
		"only the system port can run on the port rafthttp",
	} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("the error does not mention %s: %v", want, err)
		}
	}

	cfg := DefaultRaft()
	cfg.Peers = []string{"hashicorp"}
	cfg.Clients = AtFollower
	if err := cfg.Validate(); !strings.Contains(fmt.Sprint(err), "nothing to compare") {
		t.Errorf("Validate() without a usable peer = %v, want an error", err)
	}
}

func TestEveryRowIsOneValidCell(t *testing.T) {
	for _, row := range RaftRows {
		cfg := shortRaft(t)
		if got := slices.Contains(cfg.AllRows(), row.Name); got == row.needsMachine() {
			t.Errorf("%s is among all rows for %v: %v", row.Name, cfg.Systems, got)
		}
		if row.needsMachine() {
			cfg.Systems = []string{"replica"}
			cfg.Peers = []string{"hashicorp"}
		}
		cfg.Rows = []string{row.Name}
		cells := cfg.raftCells()
		if len(cells) != 1 {
			t.Fatalf("%s has the cells %v, want one", row.Name, cells)
		}

		alone := row.applyTo(cfg)
		alone.InFlight = []int{cells[0].inFlight}
		if err := alone.Validate(); err != nil {
			t.Errorf("%s: %v", row.Name, err)
		}
	}
}

func TestOnlyTheLastMsgAppRespIsSent(t *testing.T) {
	first := &raftpb.Message{Type: raftpb.MsgAppResp.Enum()}
	vote := &raftpb.Message{Type: raftpb.MsgVoteResp.Enum()}
	last := &raftpb.Message{Type: raftpb.MsgAppResp.Enum()}
	if got := outgoing([]*raftpb.Message{first, vote, last}); !slices.Equal(got, []*raftpb.Message{vote, last}) {
		t.Errorf("outgoing() = %v, want the vote and the last response", got)
	}
}
