package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/internal/ops/cli"
)

// preset binds a benchmark to its configuration, which is read after the flags are parsed.
func preset[C validator](run func(context.Context, C, func(measure.Result)) error, cfg *C) measurement {
	return func(ctx context.Context, report func(measure.Result)) error {
		if err := (*cfg).Validate(); err != nil {
			return cli.Usage(err)
		}
		return run(ctx, *cfg, report)
	}
}

func newBenchCostCmd() *cobra.Command {
	cfg := clusterbench.DefaultCost()
	var list strings.Builder
	var names []string
	for _, row := range clusterbench.AllCostRows() {
		fmt.Fprintf(&list, "  %-12s %s\n", row.Name, row.What)
		names = append(names, row.Name)
	}

	cmd := &cobra.Command{
		Use:   "cost",
		Short: "Compare the CPU time, throughput and memory of a healthy cluster with stock etcd",
		Long: `Cost runs three members each of stock etcd and etcd-dv, with mutual TLS on both ports, data
on a tmpfs, and an MTU of 1500 bytes. The two clusters take turns to serve the same number
of requests, over one connection to each member. Every request must succeed, and every
member and watcher must get every put; otherwise the exit code is 1.

Rows:
` + list.String() + `
The row txns runs only if --rows names it. With --split-baseline, a third cluster takes
turns too: stock etcd with --listen-client-http-urls. Each row except puts-split then has a
second result, "against stock-split". --assert checks neither that result, nor txns, nor
any row that --members, --keys, --value-size or --tokens has changed.

This benchmark needs root, an idle machine and 8 GB of memory. More turns, more clusters and
larger values need more memory, whereas more pairs do not. Without root, it is reported as
skipped.

With --endpoints, it measures a running cluster instead, in six turns by default and without
root. The default rows are puts-light, reads-light, reads and puts, which write about 20 MB.
With --shared they are only the first two, because the others saturate the cluster. You can
also select the large values, which write up to 42 MB in each turn. CPU time comes from
/metrics at the endpoints, and includes the work for other clients. Elections are counted,
and a turn in which one makes a request fail is repeated.`,
		Example: `  raftdv-lab bench cost --assert # about ten minutes
  raftdv-lab bench cost --rows=puts,puts-1m --dv-flags=--dv-fabrics=stream
  raftdv-lab bench cost --rows=puts,txns,reads --split-baseline --pairs=4 --keys=300000`,
	}

	f := cmd.Flags()
	f.StringSliceVar(&cfg.Rows, "rows", nil, "comma-separated rows to measure (default: all but txns)")
	f.BoolVar(&cfg.SplitBaseline, "split-baseline", false, "also compare with stock etcd that has --listen-client-http-urls")
	f.IntVar(&cfg.Members, "members", cfg.Members, "cluster size")
	f.IntVar(&cfg.Keys, "keys", 0, "number of further keys to store before measuring")
	f.IntVar(&cfg.ValueSize, "value-size", 0, "size in bytes of all values, except in puts-100k and puts-1m (default: that of the row)")
	f.BoolVar(&cfg.Tokens, "tokens", false, "enable authentication, and send the token of a password with each request")
	f.IntVar(&cfg.Pairs, "pairs", cfg.Pairs, "number of clusters of each system")
	f.IntVar(&cfg.Turns, "turns", cfg.Turns, "number of measurements of each cluster in each row")
	cli.Complete(cmd, "rows", names...)

	cmd = clusterBench(cmd, &cfg.Programs, preset(clusterbench.RunCost, &cfg))
	f.Lookup("peer-tls").Hidden = true
	return costWithEndpoints(cmd, &cfg)
}

func newBenchDiskCmd() *cobra.Command {
	cfg := clusterbench.DefaultDisk()
	var list strings.Builder
	var names []string
	for _, l := range clusterbench.DiskLoads() {
		fmt.Fprintf(&list, "  %-12s %s\n", l.Name, l.What)
		names = append(names, l.Name)
	}

	cmd := &cobra.Command{
		Use:   "disk",
		Short: "Compare throughput and latency with stock etcd on emulated and real disks",
		Long: `Disk starts a cluster of stock etcd and one of etcd-dv, with three members each. The
clusters keep running and take turns under each load. A turn begins when no member writes
to its disk any more. At the end, every acknowledged write is read back from all members;
if one is lost, the exit code is 1.

Disks:
  block:DELAY  ext4 on an emulated block device on which each write takes DELAY
  sync:DELAY   a tmpfs with an emulated delay for each fsync and fdatasync
  tmpfs        a tmpfs
  real         the file system of --dir

Loads:
` + list.String() + `
The default loads are clients-32 and slow-leader on an emulated disk, and clients-1,
clients-32 and clients-256 on the others.

The emulated block device and the emulated network need root. Without root, the benchmark
is reported as skipped.`,
		Example: `  raftdv-lab bench disk --assert                        # about two minutes
  raftdv-lab bench disk --disk=sync:3ms --load=clients-1,clients-256,leases
  raftdv-lab bench disk --disk=real --dir=/var/tmp --rtt=0
  raftdv-lab bench disk --disk=tmpfs --rtt=50ms --load=reads
  raftdv-lab bench disk --disk=tmpfs --rtt=0 --stock=old/etcd-dv`,
	}

	f := cmd.Flags()
	f.StringVar(&cfg.Disk, "disk", cfg.Disk, "disk of each member: block:DELAY, sync:DELAY, tmpfs or real")
	f.DurationVar(&cfg.RTT, "rtt", cfg.RTT, "emulated round-trip time between members; 0 selects loopback")
	f.StringSliceVar(&cfg.Loads, "load", nil, "comma-separated loads to run (default: depends on --disk)")
	f.IntVar(&cfg.Conns, "conns", cfg.Conns,
		"number of connections that the clients share (default: one for each client)")
	f.IntVar(&cfg.Turns, "turns", cfg.Turns, "number of measurements of each cluster under each load")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "duration of one measurement")
	cli.Complete(cmd, "disk", "block:1ms", "sync:3ms", clusterbench.DiskTmpfs, clusterbench.DiskReal)
	cli.Complete(cmd, "load", names...)

	return clusterBench(cmd, &cfg.Programs, preset(clusterbench.RunDisk, &cfg))
}

func newBenchLatencyCmd() *cobra.Command {
	cfg := clusterbench.DefaultLatency()
	cmd := &cobra.Command{
		Use:   "latency",
		Short: "Compare the latency of writes, reads and watches in a cluster across zones",
		Long: `Latency runs a cluster of stock etcd and one of etcd-dv, with mutual TLS on both ports, and
with emulated disks and delays between the members. The clusters take turns to serve the same
requests. A setting names a disk and a round-trip time; "bench disk --help" explains the disks.

The load is like that of Kubernetes' API servers, of which there is one for each member. They
update objects of 2 to 10 KiB in guarded transactions and read them linearizably, at random
times and without waiting for earlier requests. Each also has 40 watchers. The time of an
event counts from the start of its write. The CPU time is that of all members, divided by the
number of writes. A turn during which the leader changes is repeated.

If a read is stale, an event is missing or an acknowledged write is lost, the exit code is 1.
With the default load and settings, --assert checks the gains over stock etcd. With any other,
or if --stock names an etcd-dv, it checks that the median write is no slower.

This benchmark needs root and an idle machine. Without root, it is reported as skipped.`,
		Example: `  raftdv-lab bench latency --assert                     # about three minutes
  raftdv-lab bench latency --setting=block:1ms/1ms      # with a file system's journal
  raftdv-lab bench latency --members=5 --writes=150 --reads=75 --stock=old/etcd-dv
  raftdv-lab bench latency --clients=leader --stock=bin/etcd-dv --stock-flags=--dv-disable=early-commit`,
	}

	f := cmd.Flags()
	f.StringSliceVar(&cfg.Settings, "setting", cfg.Settings, "disks and round-trip times to measure, as DISK/RTT")
	f.IntVar(&cfg.Members, "members", cfg.Members, "cluster size")
	f.StringVar(&cfg.Clients, "clients", cfg.Clients, "members that the clients use: spread, leader or followers")
	f.IntVar(&cfg.Writes, "writes", cfg.Writes, "writes per second")
	f.IntVar(&cfg.Reads, "reads", cfg.Reads, "linearizable reads per second")
	f.IntVar(&cfg.Pairs, "pairs", cfg.Pairs, "number of clusters of each system in each setting")
	f.IntVar(&cfg.Turns, "turns", cfg.Turns, "number of measurements of each cluster")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "duration of one measurement")
	cli.Complete(cmd, "setting", cfg.Settings...)
	cli.Complete(cmd, "clients", clusterbench.ClientsSpread, clusterbench.ClientsLeader, clusterbench.ClientsFollowers)

	cmd = clusterBench(cmd, &cfg.Programs, preset(clusterbench.RunLatency, &cfg))
	f.Lookup("peer-tls").Hidden = true
	return cmd
}

func newBenchDeliveryCmd() *cobra.Command {
	cfg := clusterbench.DefaultDelivery()
	cmd := &cobra.Command{
		Use:   "delivery",
		Short: "Measure what ordered delivery costs next to direct delivery",
		Long: `Delivery runs two clusters of etcd-dv side by side, with --dv-delivery=direct and with
--dv-delivery=ordered. At the end, every acknowledged write is read back from all members;
if one is lost, the exit code is 1.

Parts:
  load      puts of 1 and of 32 clients, and the CPU time of an idle member
  failover  the leader is killed or paused; syncs take an emulated 3 ms

Networks:
  close    the members share a bridge
  apart    every round trip takes an emulated 20 ms
  distant  one follower is 20 ms away, and clients avoid it; only for the part load

This benchmark needs root. Without root, it is reported as skipped.`,
		Example: `  raftdv-lab bench delivery --assert # about half an hour
  raftdv-lab bench delivery --part=load --members=3 --network=close`,
	}

	f := cmd.Flags()
	f.IntSliceVar(&cfg.Members, "members", cfg.Members, "cluster sizes")
	f.StringSliceVar(&cfg.Networks, "network", cfg.Networks, "networks to measure")
	f.StringSliceVar(&cfg.Parts, "part", cfg.Parts, "parts to run")
	f.IntVar(&cfg.Pairs, "pairs", cfg.Pairs, "number of clusters of each mode under load")
	f.IntVar(&cfg.Turns, "turns", cfg.Turns, "number of measurements of each cluster with each number of clients")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "duration of one measurement")
	f.IntVar(&cfg.Trials, "trials", cfg.Trials, "number of failovers of each mode and fault")
	cli.Complete(cmd, "network", cfg.Networks...)
	cli.Complete(cmd, "part", cfg.Parts...)

	cmd = clusterBench(cmd, &cfg.Programs, preset(clusterbench.RunDelivery, &cfg))
	f.Lookup("stock").Hidden = true
	f.Lookup("stock-flags").Hidden = true
	return cmd
}

func newBenchFailoverCmd() *cobra.Command {
	cfg := clusterbench.DefaultFailover()
	cmd := &cobra.Command{
		Use:   "failover",
		Short: "Measure what clients see when the leader fails",
		Long: `Failover starts clusters of stock etcd and etcd-dv with default timeouts, injects a fault
into the leader of each, and measures the time until a write is acknowledged in a later
term. The surviving members are probed with a write every 2 ms. The fault is then
repaired, and the next trial starts once the cluster has been stable for two seconds. At
the end, every acknowledged write is read back from all members; if one is lost, the exit
code is 1.

That time does not show what happens to requests that were in flight. Each surviving
member therefore also has two clients that send one request at a time: one writes and the
other does linearizable reads. The columns failed, slowest_p50_ms and slowest_max_ms show
how many of their requests failed and how long the slowest request of a trial took.

With --request, the cluster instead has one client, which uses one follower and tries again
after --deadline. The time ends with the first success of a request that began after the
fault. The request none only polls the follower's status, and fails until that names a new
leader. A read may succeed without an election. To compare two builds of etcd-dv, pass one
of them as --stock.

Faults:
  kill   send SIGKILL to the leader
  stop   send SIGSTOP to the leader
  cut    disconnect the leader's network namespace; clients use Unix sockets
  stall  freeze the file system that holds the leader's data directory

The faults cut and stall need root. Without root, they are reported as skipped.

With --endpoints and --faults, it measures a running cluster instead, by default with six
trials each of kill, stop and cut. The fault stop runs the file's commands for pause. The
followers are probed every 5 ms, and gap_ms is the longest time without an acknowledged
write. It cannot be much less than calm_gap_ms, which is the same figure before the fault.
An election before the fault is counted, and the trial is repeated.`,
		Example: `  raftdv-lab bench failover                              # 30 trials of each fault: over an hour
  raftdv-lab bench failover --fault=kill --members=3 --writers=1,16 --csv=trials.csv
  raftdv-lab bench failover --fault=kill --rtt=100ms     # members on different continents
  raftdv-lab bench failover --fault=stop --members=3 --request=renew --idle=1m --together
  raftdv-lab bench failover --fault=stop --dv-flags="--dv-fabrics=stream" --svg=plots`,
	}

	f := cmd.Flags()
	f.StringSliceVar(&cfg.Faults, "fault", cfg.Faults, "faults to inject, or other presets of scenarios")
	f.IntSliceVar(&cfg.Members, "members", cfg.Members, "cluster sizes")
	f.IntSliceVar(&cfg.Writers, "writers", cfg.Writers, "numbers of background writers")
	f.IntVar(&cfg.Trials, "trials", cfg.Trials, "number of trials for each system")
	f.DurationVar(&cfg.Bound, "bound", cfg.Bound, "fail a trial if no write succeeds within this time")
	f.DurationVar(&cfg.Deadline, "deadline", cfg.Deadline, "deadline of the sequential clients' requests")
	f.DurationVar(&cfg.RTT, "rtt", cfg.RTT,
		"round-trip time between members; needs root (default: loopback)")
	f.StringVar(&cfg.Request, "request", "", "measure a single client that sends these: write, read, renew or none")
	f.DurationVar(&cfg.Idle, "idle", 0, "with --request, send nothing for this long before each fault")
	f.BoolVar(&cfg.Together, "together", false,
		"run both clusters at once and inject their faults back to back, "+
			"to resolve differences of a few percent")
	cli.Complete(cmd, "fault", clusterbench.Faults()...)
	cli.Complete(cmd, "request",
		clusterbench.RequestWrite, clusterbench.RequestRead, clusterbench.RequestRenew, clusterbench.RequestNone)

	run := withSidecarFlag(cmd, &cfg.Programs, preset(clusterbench.RunFailover, &cfg))
	return failoverWithEndpoints(clusterBench(cmd, &cfg.Programs, run), &cfg)
}

func newBenchQuietCmd() *cobra.Command {
	cfg := clusterbench.DefaultQuiet()
	cmd := &cobra.Command{
		Use:   "quiet",
		Short: "Count leader changes under load when there is no fault",
		Long: `Quiet runs a cluster of stock etcd and then one of etcd-dv at full load, with a busy
process competing for each CPU, and counts leader changes, members that drained, and
transfers of leadership. With --throttle=20, each member is limited to 20% of a CPU, which
needs root.`,
		Example: `  raftdv-lab bench quiet                        # one hour for both systems
  raftdv-lab bench quiet --duration=5m --throttle=20`,
	}

	f := cmd.Flags()
	f.IntVar(&cfg.Members, "members", cfg.Members, "cluster size")
	f.IntVar(&cfg.Writers, "writers", cfg.Writers, "number of clients that write continuously")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "duration for each system")
	f.BoolVar(&cfg.Alone, "alone", false, "skip stock etcd, which halves the time but leaves no baseline")
	f.IntVar(&cfg.Throttle, "throttle", cfg.Throttle,
		"CPU limit of each member, in percent of one CPU (default: no limit)")

	return clusterBench(cmd, &cfg.Programs, withSidecarFlag(cmd, &cfg.Programs, preset(clusterbench.RunQuiet, &cfg)))
}

// withSidecarFlag adds the --sidecar flag, which replaces etcd-dv with stock etcd and sidecars.
func withSidecarFlag(cmd *cobra.Command, p *clusterbench.Programs, run measurement) measurement {
	sidecar := cmd.Flags().Bool("sidecar", false, "measure stock etcd with \"raftdv sidecar\" instead of etcd-dv")
	return func(ctx context.Context, report func(measure.Result)) (err error) {
		if *sidecar {
			p.DV = p.Stock
			p.DVArgs = p.StockArgs
			p.Sidecar, err = siblingBinary("raftdv")
			if err != nil {
				return err
			}
		}
		return run(ctx, report)
	}
}

func newBenchAttackCmd() *cobra.Command {
	cfg := clusterbench.DefaultAttack()
	cmd := &cobra.Command{
		Use:   "attack",
		Short: "Measure write throughput while one member campaigns continuously",
		Long: `Attack stops one of three members and replaces it with one that campaigns every 50 ms,
using vote requests that bypass the leader's lease. It measures how many writes the other
two members still complete.`,
		Example: `  raftdv-lab bench attack --trials=3   # about five minutes`,
	}

	f := cmd.Flags()
	f.IntVar(&cfg.Writers, "writers", cfg.Writers, "number of clients that write during the attack")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "duration of an attack")
	f.DurationVar(&cfg.Every, "every", cfg.Every, "interval between campaigns")
	f.IntVar(&cfg.Trials, "trials", cfg.Trials, "number of attacks on each system")

	return clusterBench(cmd, &cfg.Programs, preset(clusterbench.RunAttack, &cfg))
}

func newBenchPartitionCmd() *cobra.Command {
	cfg := clusterbench.DefaultPartition()
	var list strings.Builder
	var names []string
	for _, s := range cfg.Listed {
		fmt.Fprintf(&list, "  %-16s %d members: %s\n", s.Name, s.Members, s.What())
		names = append(names, s.Name)
	}

	cmd := &cobra.Command{
		Use:   "partition",
		Short: "Measure availability during partial network partitions",
		Long: `Partition starts clusters of stock etcd and etcd-dv with default timeouts, with each
member in its own network namespace. It cuts the links that a scenario specifies, and
writes through every member over sockets that the cuts do not affect.

It reports the fraction of time in which any member accepted writes, the same fraction for
the average member, the longest time without an acknowledged write, and the number of
leader changes, including those while the cluster recovers. At the end, every acknowledged
write is read back from all members; if one is lost, the exit code is 1.

Scenarios:
` + list.String() + `
This benchmark needs root. Without root, it is reported as skipped.`,
		Example: `  raftdv-lab bench partition # about half an hour
  raftdv-lab bench partition --scenario=chain-of-four,constrained --trials=10
  raftdv-lab bench partition --scenario=constrained --dv-flags="--dv-disable=relays"
  raftdv-lab bench partition --scenario=quorum-loss --stock-flags="--pre-vote=false"`,
	}

	f := cmd.Flags()
	f.StringSliceVar(&cfg.Scenarios, "scenario", nil, "these scenarios, or other presets (default all)")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "duration of each partition")
	f.IntVar(&cfg.Rounds, "trials", cfg.Rounds, "number of partitions for each system")
	cli.Complete(cmd, "scenario", names...)

	return clusterBench(cmd, &cfg.Programs, preset(clusterbench.RunScenarios, &cfg))
}

func newBenchLinksCmd() *cobra.Command {
	cfg := clusterbench.DefaultLinks()
	var list strings.Builder
	var names []string
	for _, s := range cfg.Listed {
		fmt.Fprintf(&list, "  %-16s %s\n", s.Name, s.What())
		names = append(names, s.Name)
	}

	cmd := &cobra.Command{
		Use:   "links",
		Short: "Measure write throughput on slow, rate-limited, lossy or stalling links",
		Long: `Links runs three-member clusters of stock etcd and etcd-dv at the same time, with default
timeouts and with each member in its own network namespace. Packets between members pass
through this process, which delays, drops or stalls them. Clients send sequential writes
over sockets that are not affected.

It reports the number of acknowledged writes, the longest time without one, and the number
of leader changes, as medians over the pairs of clusters. At the end, every acknowledged
write is read back from all members; if one is lost, the exit code is 1.

Links:
` + list.String() + `
This benchmark needs root. Without root, it is reported as skipped.`,
		Example: `  raftdv-lab bench links --assert # an hour
  raftdv-lab bench links --links=rate-10,udp-policed --pairs=1 --duration=10s --logs=logs`,
	}

	f := cmd.Flags()
	f.StringSliceVar(&cfg.Scenarios, "links", nil, "these kinds of links, or other presets (default all)")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "duration of one measurement")
	f.IntVar(&cfg.Rounds, "pairs", cfg.Rounds, "number of measurements of each system")
	f.StringVar(&cfg.Results, "results", "",
		"file that records each measurement, so that an interrupted run can be resumed")
	cli.Complete(cmd, "links", names...)

	return clusterBench(cmd, &cfg.Programs, preset(clusterbench.RunScenarios, &cfg))
}
