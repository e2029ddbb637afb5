package main

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log"
	"os"
	"path/filepath"
	"strings"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/internal/dev/fingerprint"
)

const (
	lab         = "bin/raftdv-lab"
	stockServer = "bin/etcd"
	dvServer    = "bin/etcd-dv"
	tunedTimers = "--heartbeat-interval=10 --election-timeout=100"
	// againstItself makes etcd-dv the baseline, so that a single flag is the only difference.
	againstItself = " --peer-tls --stock=bin/etcd-dv"
	// distantMembers has a light load, so that the round trips dominate.
	distantMembers = "bench latency --setting=sync:0s/50ms --clients=followers --writes=30 --reads=15 " +
		"--pairs=2 --turns=3" + againstItself
)

// A step is one run of raftdv-lab.
type step struct {
	name string
	args string
	// baseline holds the flags of the members with which a benchmark compares etcd-dv.
	baseline string
	// plot holds the flags with which a scenario's results are plotted. Without them, the step's picture is
	// the trial that its report draws.
	plot []string
}

// steps must take at most 70 minutes on two cores. Steps that share a table are adjacent, because the speed of a
// machine drifts. The benchmarks cost, large and latency always use TLS.
var steps = []step{
	// Other work on the machine's host changes the latency of a whole turn. Many short turns put the two systems
	// closer together in time, and keep a few disturbed turns out of the interval.
	{name: "latency", args: "bench latency --turns=10 --duration=1s"},
	{name: "failover", args: "bench failover --peer-tls --members=3 --trials=5 --fault=cut,kill,stop"},
	{name: "failover-distant", args: "bench failover --peer-tls --members=3 --trials=5 --fault=stop --rtt=70ms"},
	{
		name:     "failover-tuned",
		args:     "bench failover --peer-tls --members=3 --trials=5 --fault=kill,stop",
		baseline: tunedTimers,
	},
	{name: "light", args: costOf(clusterbench.LightRows())},
	{name: "cost", args: costOf(clusterbench.BusyRows())},
	{name: "cost-split", args: "bench cost --rows=puts,txns,reads --split-baseline --pairs=4"},
	{name: "cost-tuned", args: "bench cost --rows=idle,puts-100k --pairs=2 --turns=3", baseline: tunedTimers},
	{name: "quiet-tuned", args: "bench quiet --peer-tls --throttle=20 --duration=30s", baseline: tunedTimers},
	{name: "kubernetes", args: "bench kubernetes"},
	{
		name: "large",
		args: "bench large --rows=range,pages,restart,replace,catch-up,watch-all,renew,burst,burst-10ms,burst-50ms",
	},
	{
		name: "partitions",
		args: "bench partition --peer-tls --trials=1 --scenario=leader-follower,quorum-loss,lagging-hub",
	},
	{
		name:     "udp",
		args:     "bench links --links=loss-10 --pairs=3 --duration=10s" + againstItself,
		baseline: "--dv-fabrics=stream",
	},
	{name: "quorum-reads", args: distantMembers, baseline: "--dv-disable=quorum-reads"},
	{name: "early-commit", args: distantMembers, baseline: "--dv-disable=early-commit"},
	{name: "early-answers", args: distantMembers + " --dv-flags=--dv-early-answers=on"},
	{
		name: "ordered",
		args: "bench delivery --peer-tls --members=3 --network=close --pairs=3 --trials=3 --duration=500ms",
	},
	// The temporary directory may be in memory.
	{name: "raft", args: "bench raft --rows=all --dir=" + resultsDir},
	{name: "barrier", args: "bench barrier --phases=30"},
	{name: "storm", args: "storm integration/storm/scenarios/election-storm.yaml"},
	{name: "nominees", args: "storm integration/storm/scenarios/three-rounds.yaml --seeds=4 --where=transport=dv"},
	{
		name: "loss",
		args: "storm integration/storm/scenarios/lossy-links.yaml --seeds=10",
		plot: []string{"--metric=rounds.max", "--title=Heavy packet loss is outside the bound of three rounds"},
	},
	{
		name: "distance",
		args: "storm integration/storm/scenarios/distance.yaml --where=kind=crash,after=8s,sync=0s",
		plot: []string{
			"--metric=unavailable", "--over=rtt", "--where=kind=crash,after=8s,sync=0s",
			"--title=Failover with all members apart",
		},
	},
	{
		name: "far-voter",
		args: "storm integration/storm/scenarios/far-voter.yaml --where=kind=crash",
		plot: []string{
			"--metric=unavailable", "--over=far", "--where=kind=crash", "--title=Failover with a distant minority",
		},
	},
	{
		name: "placement",
		args: "storm integration/storm/scenarios/placement.yaml",
		plot: []string{"--metric=latency", "--over=far", "--title=Writes after a distant member was elected"},
	},
}

// costOf returns the arguments that measure the given rows.
func costOf(rows []clusterbench.CostRow) string {
	var names []string
	for _, row := range rows {
		names = append(names, row.Name)
	}
	return "bench cost --rows=" + strings.Join(names, ",")
}

func (s step) simulated() bool { return strings.HasPrefix(s.args, "storm ") }

func (s step) startsClusters() bool {
	return !s.simulated() && !strings.HasPrefix(s.args, "bench raft ")
}

// path returns the name of the step's files in dir, without an extension. It depends on the step's arguments.
func (s step) path(dir string) string {
	return filepath.Join(dir, fmt.Sprintf("%s-%08x", s.name, crc32.ChecksumIEEE([]byte(s.args+s.baseline))))
}

// discardStale removes the step's complete or partial result, unless the present binaries have produced it.
func (s step) discardStale(path string) error {
	binaries := []string{lab}
	if s.startsClusters() {
		binaries = append(binaries, stockServer, dvServer)
	}
	sum, err := fingerprint.Files(binaries...)
	if err != nil {
		return err
	}

	recorded, _ := os.ReadFile(path + ".binaries") // The file is missing if the step has never run.
	if string(recorded) == sum {
		return nil
	}

	if err := errors.Join(os.RemoveAll(path), os.RemoveAll(path+".json")); err != nil {
		return err
	}
	return os.WriteFile(path+".binaries", []byte(sum), 0o644)
}

// runSteps runs the steps that have no result of the present binaries in dir. A step that fails does not stop
// the others.
func (sc scope) runSteps(ctx context.Context, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}

	var errs []error
	selected := sc.steps()
	for i, s := range selected {
		path := s.path(dir)
		if err := s.discardStale(path); err != nil {
			return err
		}
		if _, err := os.Stat(path + ".json"); err == nil {
			continue
		}

		log.Printf("step %d of %d: %s", i+1, len(selected), s.name)
		err := s.run(ctx, path)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			log.Printf("%s failed", s.name)
			errs = append(errs, fmt.Errorf("%s: %w: see %s.log", s.name, err, path))
		}
	}
	return errors.Join(errs...)
}

// run runs the step, and saves its result only if that is complete.
func (s step) run(ctx context.Context, path string) error {
	progress, err := os.Create(path + ".log")
	if err != nil {
		return err
	}
	defer progress.Close()

	var result []byte
	if s.simulated() {
		result, err = s.simulate(ctx, path, progress)
	} else {
		result, err = s.benchmark(ctx, progress)
	}
	if err != nil {
		return err
	}

	if err := os.WriteFile(path+".tmp", result, 0o644); err != nil {
		return err
	}
	return os.Rename(path+".tmp", path+".json")
}

func (s step) benchmark(ctx context.Context, progress io.Writer) ([]byte, error) {
	args := append(strings.Fields(s.args), "--json")
	if s.baseline != "" {
		args = append(args, "--stock-flags="+s.baseline)
	}

	cmd := command(ctx, lab, args...)
	cmd.Stderr = progress
	out, err := cmd.Output()
	if err != nil {
		return nil, err
	}

	_, err = parseComparisons(out)
	return out, err
}

// simulate runs a scenario in the directory path.
func (s step) simulate(ctx context.Context, path string, progress io.Writer) ([]byte, error) {
	// A violated expectation is a result like any other.
	const exitViolated = 1

	cmd := command(ctx, lab, append(strings.Fields(s.args), "--dir="+path)...)
	cmd.Stdout = progress
	cmd.Stderr = progress
	err := cmd.Run()
	if cmd.ProcessState.ExitCode() == exitViolated {
		log.Printf("%s has violated an expectation: see %s.log", s.name, path)
	} else if err != nil {
		return nil, err
	}

	if err := s.draw(ctx, path, progress); err != nil {
		return nil, err
	}
	return os.ReadFile(filepath.Join(path, "results.json"))
}

// draw saves the picture of the run in the directory path.
func (s step) draw(ctx context.Context, path string, progress io.Writer) error {
	if s.plot == nil {
		return os.Rename(filepath.Join(path, "trial.svg"), path+".svg")
	}

	plot := command(ctx, lab, append([]string{"storm", "plot", path, "--out=" + path + ".svg"}, s.plot...)...)
	plot.Stderr = progress
	return plot.Run()
}
