package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/failover"
	"github.com/raftdv/dv/integration/measure"
)

const turnsUsage = "measure both clusters of a pair in turn, so many times each, while both run: closer intervals in the same time"

func newBenchEtcdCmd() *cobra.Command {
	cfg := failover.DefaultEtcd()
	cmd := &cobra.Command{
		Use:   "etcd",
		Short: "Measure puts per second and their latency against stock etcd",
		Long: `Etcd starts a cluster of stock etcd, then one of etcd-dv, and so on, data in
memory where the system has such a file system, and lets the same clients write to
each. Every acknowledged write is read back from all members in the end.`,
		Example: `  raftdv-lab bench etcd                                 # about eleven minutes
  raftdv-lab bench etcd --dv-flags=--dv-fabrics=stream --tls --members=3 --svg=plots
  raftdv-lab bench etcd --namespaces                    # over a bridge, as between hosts
  raftdv-lab bench etcd --pairs=6 --turns=12 --duration=500ms
  raftdv-lab bench etcd --namespaces --cut=followers --members=3 --turns=12 --duration=500ms`,
	}
	f := cmd.Flags()
	f.IntSliceVar(&cfg.Members, "members", cfg.Members, "sizes of the clusters")
	f.IntSliceVar(&cfg.Clients, "clients", cfg.Clients, "numbers of clients")
	f.IntVar(&cfg.Pairs, "pairs", cfg.Pairs, "measurements of each system")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "length of one measurement")
	f.IntVar(&cfg.Value, "value", cfg.Value, "bytes of a value")
	f.BoolVar(&cfg.TLS, "tls", cfg.TLS, "mutual TLS between peers and towards clients")
	f.IntVar(&cfg.Turns, "turns", cfg.Turns, turnsUsage)
	f.BoolVar(&cfg.Namespaces, "namespaces", cfg.Namespaces, "a network namespace for each member, with datagrams of 1500 bytes between them as on hosts; needs root")
	f.StringVar(&cfg.Cut, "cut", cfg.Cut, "a link that is cut in both clusters: followers (of two of them) or leader (the leader's with a follower, which no client uses then); needs --namespaces")
	return clusterBench(cmd, &cfg.Programs, func(ctx context.Context, report func(measure.Result)) error {
		return failover.RunEtcd(ctx, cfg, report)
	})
}

func newBenchLatencyCmd() *cobra.Command {
	cfg := failover.DefaultLatency()
	cmd := &cobra.Command{
		Use:   "latency",
		Short: "Measure puts and gets through the leader and through followers, on members that are apart",
		Long: `Latency starts clusters of stock etcd and of etcd-dv in turn, with default timers, each
member in a network namespace of its own, and passes what they send to each other
through this process, which delays it. A client, or several, puts one value after the
other through each member, then reads with linearizable gets. It says how long these
took through the leader and through followers: medians over the pairs. A measurement in
which the leader changed is made again. Every acknowledged write is read back from all
members in the end; if one is lost the exit code is 1.

It needs root and is skipped without it, which is said.`,
		Example: `  raftdv-lab bench latency --dv-flags=--dv-early-commit=on --assert # 20 minutes
  raftdv-lab bench latency --members=3 --rtt=50ms --pairs=1 --csv=latency.csv
  raftdv-lab bench latency --stock=bin/etcd-dv --stock-flags=--dv-fabrics=stream   # etcd-dv beside itself`,
	}
	f := cmd.Flags()
	f.IntSliceVar(&cfg.Members, "members", cfg.Members, "sizes of the clusters")
	f.IntSliceVar(&cfg.Clients, "clients", cfg.Clients, "numbers of clients")
	f.DurationSliceVar(&cfg.RTTs, "rtt", cfg.RTTs, "how far apart members are: round trips")
	f.IntVar(&cfg.Pairs, "pairs", cfg.Pairs, "clusters of each system")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "length of the puts, and of the gets, through each member")
	f.IntVar(&cfg.Turns, "turns", cfg.Turns, turnsUsage)
	f.StringVar(&cfg.Results, "results", "", "file that keeps each measurement, and is continued")
	return clusterBench(cmd, &cfg.Programs, func(ctx context.Context, report func(measure.Result)) error {
		return failover.RunLatency(ctx, cfg, report)
	})
}

func newBenchFailoverCmd() *cobra.Command {
	cfg := failover.DefaultConfig()
	cmd := &cobra.Command{
		Use:   "failover",
		Short: "Measure what clients see when the leader fails",
		Long: `Failover starts a cluster of stock etcd and one of etcd-dv, with default timers,
breaks the leader of each in turn, and measures the time from the fault to the
first write that is acknowledged in a later term. Writes go to the members that are
left, which are asked every 2 ms. The leader is mended, and all must have agreed for
two seconds before the next trial. Every acknowledged write is read back from all
members in the end; if one is lost the exit code is 1.

That time says nothing about requests that were in flight. So each surviving member also
has two sequential clients, which send one request at a time: one writes, and the other
reads linearizably. The columns failed, slowest_p50_ms and slowest_max_ms say how many of
their requests failed, and how long the slowest request of a trial took.

Faults: kill (kill -9), stop (SIGSTOP), cut (its network: members run in network
namespaces, clients reach them over unix sockets) and stall (its disk: each member
has a file system of its own, the leader's is frozen). Cut and stall need root and are
skipped without it, which is said. With --rtt=100ms members are as far apart, for kill
and stop.`,
		Example: `  raftdv-lab bench failover                             # 30 trials of all: over an hour
  raftdv-lab bench failover --fault=kill --members=3 --writers=1,16 --csv=trials.csv
  raftdv-lab bench failover --fault=kill --rtt=100ms    # members on two continents
  raftdv-lab bench failover --fault=stop --dv-flags="--dv-fabrics=stream" --svg=plots`,
	}
	f := cmd.Flags()
	f.StringSliceVar(&cfg.Faults, "fault", cfg.Faults, "what happens to the leader")
	f.IntSliceVar(&cfg.Members, "members", cfg.Members, "sizes of the clusters")
	f.IntSliceVar(&cfg.Writers, "writers", cfg.Writers, "numbers of writers beside the measurement")
	f.IntVar(&cfg.Trials, "trials", cfg.Trials, "faults of each system")
	f.DurationVar(&cfg.Bound, "bound", cfg.Bound, "a trial without a write for so long is over and has failed")
	f.DurationVar(&cfg.Deadline, "deadline", cfg.Deadline, "deadline of the sequential clients' requests")
	f.DurationVar(&cfg.RTT, "rtt", cfg.RTT, "how far apart members are: a round trip; for kill and stop, needs root (default: loopback)")
	f.BoolVar(&cfg.Together, "together", false, "both clusters run at the same time and are struck one right after the other, to see a few percent; for kill and stop")
	return clusterBench(cmd, &cfg.Programs, withSidecarFlag(cmd, &cfg.Programs, func(ctx context.Context, report func(measure.Result)) error {
		return failover.Run(ctx, cfg, report)
	}))
}

func newBenchQuietCmd() *cobra.Command {
	cfg := failover.DefaultQuiet()
	cmd := &cobra.Command{
		Use:   "quiet",
		Short: "Count changes of leader without a fault",
		Long: `Quiet keeps a cluster of stock etcd and then one of etcd-dv at full load on all
processors, beside a busy neighbour for each, and counts changes of leader. With
--throttle=20 members are limited to 20% of a processor each, which needs root.`,
		Example: `  raftdv-lab bench quiet                                # an hour: both systems
  raftdv-lab bench quiet --duration=5m --throttle=20`,
	}
	f := cmd.Flags()
	f.IntVar(&cfg.Members, "members", cfg.Members, "members of each cluster")
	f.IntVar(&cfg.Writers, "writers", cfg.Writers, "clients that write without a pause")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "time for each system")
	f.BoolVar(&cfg.Alone, "alone", false, "leave stock etcd out: half the time, and nothing to compare with")
	f.IntVar(&cfg.Throttle, "throttle", cfg.Throttle, "percent of a processor for each member (default: no limit)")
	return clusterBench(cmd, &cfg.Programs, withSidecarFlag(cmd, &cfg.Programs, func(ctx context.Context, report func(measure.Result)) error {
		return failover.RunQuiet(ctx, cfg, report)
	}))
}

// withSidecarFlag adds --sidecar, which measures observers in the place of etcd-dv.
func withSidecarFlag(cmd *cobra.Command, p *failover.Programs, run measurement) measurement {
	sidecar := cmd.Flags().Bool("sidecar", false, "in the place of etcd-dv: stock etcd with raftdv sidecar at each member")
	return func(ctx context.Context, report func(measure.Result)) (err error) {
		if *sidecar {
			p.DV, p.DVArgs = p.Stock, p.StockArgs
			if p.Beside, err = siblingBinary("raftdv"); err != nil {
				return err
			}
		}
		return run(ctx, report)
	}
}

func newBenchAttackCmd() *cobra.Command {
	cfg := failover.DefaultAttack()
	cmd := &cobra.Command{
		Use:   "attack",
		Short: "Measure what is written while a member campaigns without end",
		Long: `Attack replaces a stopped member of three by one that campaigns every 50 ms with
votes that ignore leases, and measures what the others still write.`,
		Example: `  raftdv-lab bench attack --trials=3   # about five minutes`,
	}
	f := cmd.Flags()
	f.IntVar(&cfg.Writers, "writers", cfg.Writers, "clients that write meanwhile")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "length of an attack")
	f.DurationVar(&cfg.Every, "every", cfg.Every, "time between two campaigns")
	f.IntVar(&cfg.Trials, "trials", cfg.Trials, "attacks on each system")
	return clusterBench(cmd, &cfg.Programs, func(ctx context.Context, report func(measure.Result)) error {
		return failover.RunAttack(ctx, cfg, report)
	})
}

func newBenchPartitionCmd() *cobra.Command {
	cfg := failover.DefaultPartition()
	var list strings.Builder
	for _, s := range failover.Scenarios() {
		fmt.Fprintf(&list, "  %-16s %d members: %s\n", s.Name, s.Members, s.What)
	}
	cmd := &cobra.Command{
		Use:   "partition",
		Short: "Measure what clusters still write while links between their members are cut",
		Long: `Partition starts a cluster of stock etcd and one of etcd-dv, with default timers,
each member in a network namespace of its own, cuts links between members as a
scenario wants it, and writes through each member over a socket that no cut
concerns. It says for how much of the time somebody could write, and a member on
average; the longest time without an acknowledged write; and how often the leader
changed, the time until all have settled afterwards included. Every acknowledged
write is read back from all members in the end; if one is lost the exit code is 1.

Scenarios:
` + list.String() + `
It needs root and is skipped without it, which is said.`,
		Example: `  raftdv-lab bench partition # about half an hour
  raftdv-lab bench partition --scenario=chain-of-four,constrained --trials=10
  raftdv-lab bench partition --scenario=constrained --dv-flags="--dv-relays=off"
  raftdv-lab bench partition --scenario=quorum-loss --stock-flags="--pre-vote=false"`,
	}
	f := cmd.Flags()
	f.StringSliceVar(&cfg.Scenarios, "scenario", nil, "scenarios, separated by commas (default all)")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "length of each partition")
	f.IntVar(&cfg.Trials, "trials", cfg.Trials, "partitions of each system")
	return clusterBench(cmd, &cfg.Programs, func(ctx context.Context, report func(measure.Result)) error {
		return failover.RunPartitions(ctx, cfg, report)
	})
}

func newBenchLinksCmd() *cobra.Command {
	cfg := failover.DefaultLinks()
	var list strings.Builder
	for _, s := range failover.LinkScenarios() {
		fmt.Fprintf(&list, "  %-16s %s\n", s.Name, s.What)
	}
	cmd := &cobra.Command{
		Use:   "links",
		Short: "Measure what clusters write on links that are slow, narrow, lossy or stall",
		Long: `Links starts a cluster of stock etcd and one of etcd-dv at the same time, with default
timers, three members in a network namespace each, and passes what they send to each
other through this process, which delays it, loses it or holds it up. Clients write
one value after the other over sockets that are not concerned. It says how many
writes were acknowledged, the longest time without one, and how often the leader
changed: medians over the pairs. Every acknowledged write is read back from all
members in the end; if one is lost the exit code is 1.

Links:
` + list.String() + `
It needs root and is skipped without it, which is said.`,
		Example: `  raftdv-lab bench links --assert # an hour
  raftdv-lab bench links --links=rate-10,udp-policed --pairs=1 --duration=10s --logs=logs`,
	}
	f := cmd.Flags()
	f.StringSliceVar(&cfg.Scenarios, "links", nil, "kinds of links, separated by commas (default all)")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "length of one measurement")
	f.IntVar(&cfg.Pairs, "pairs", cfg.Pairs, "measurements of each system")
	f.StringVar(&cfg.Results, "results", "", "file that keeps each measurement, and is continued")
	return clusterBench(cmd, &cfg.Programs, func(ctx context.Context, report func(measure.Result)) error {
		return failover.RunLinks(ctx, cfg, report)
	})
}

func newBenchJoinCmd() *cobra.Command {
	cfg := failover.DefaultJoin()
	cmd := &cobra.Command{
		Use:   "join",
		Short: "Measure how long a member takes that replaces another one",
		Long: `Join starts a cluster of stock etcd and one of etcd-dv, fills their databases, and
replaces a follower of each in turn while clients write: it is removed, and a new
member is added that needs a snapshot. It says how long the snapshot took, from the
beginning of its file to its end, and after how long the new member served clients.
Every acknowledged write is read back from all members in the end; if one is lost
the exit code is 1.

With stock some members take 7 s longer to be ready: etcd publishes a new member's
name through raft, and tries again after 7 s when that came with the snapshot.`,
		Example: `  raftdv-lab bench join # about 4 minutes
  raftdv-lab bench join --size=256 --writers=0 --trials=20`,
	}
	f := cmd.Flags()
	f.IntVar(&cfg.Members, "members", cfg.Members, "members of each cluster")
	f.IntVar(&cfg.Size, "size", cfg.Size, "size of the database in MiB")
	f.IntVar(&cfg.Writers, "writers", cfg.Writers, "clients that write meanwhile")
	f.IntVar(&cfg.Trials, "trials", cfg.Trials, "members to replace on each system")
	return clusterBench(cmd, &cfg.Programs, func(ctx context.Context, report func(measure.Result)) error {
		return failover.RunJoins(ctx, cfg, report)
	})
}

func newBenchMessagesCmd() *cobra.Command {
	cfg := failover.DefaultMessages()
	cmd := &cobra.Command{
		Use:   "messages",
		Short: "Count the packets that members send to each other for a write, and when nothing is written",
		Long: `Messages starts clusters of stock etcd and of etcd-dv, with default timers, each
member in a network namespace of its own, and has clients write through the leader
over a socket that is not counted. It counts what leaves the members' network
devices: datagrams, segments, acknowledgements of the kernel's, beacons, all alike
on both systems. Devices do not segment: what the kernel would batch counts one by
one. It needs root and is skipped without it, which is said.`,
		Example: `  raftdv-lab bench messages # about 15 minutes
  raftdv-lab bench messages --members=5 --writers=1,32 --dv-flags="--dv-views=off"`,
	}
	f := cmd.Flags()
	f.IntSliceVar(&cfg.Members, "members", cfg.Members, "sizes of clusters")
	f.IntSliceVar(&cfg.Writers, "writers", cfg.Writers, "numbers of clients, 0 for no load")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "length of each count")
	f.IntVar(&cfg.Trials, "trials", cfg.Trials, "clusters of each system")
	return clusterBench(cmd, &cfg.Programs, func(ctx context.Context, report func(measure.Result)) error {
		return failover.RunMessages(ctx, cfg, report)
	})
}
