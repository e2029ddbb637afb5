package main

// benchJSONHelp is the part of the help of bench that describes the output of --json.
const benchJSONHelp = `--json prints one object per line for each comparison. Fields may be added, but existing
ones keep their meaning.

- "bench" is the subcommand, such as "cost", "name" the case within it, such as "idle", and
  "setting" the parameters. "version" is that of raftdv-lab, "machine" describes the host,
  and "fabrics" lists those that etcd-dv used.
- "pairs" counts the measurements per system, or "skipped" says why there are none.
- "systems" names the two systems. "ours" holds the results of the system under test, and
  "base" those of the system with which it is compared.
- For each of the main results, "ratio" holds the "median" of the pairs' ratios of "ours" to
  "base", the bounds "lo" and "hi" of its interval, and its "confidence".

The names of results end with their unit, except for counts. Results that were not measured
are omitted. "writes" counts acknowledged writes, "changes" changes of leader, "terms" new
terms, and "repeats" measurements that were repeated because the leader changed. "cpu_us" is
the CPU time of all members per operation. The benchmarks also have these results:

- transport: "deliveries_per_s" to all followers together, "allocs_per_delivery", messages
  "sent", and the median and 99th percentile of round trips with receivers that block
  ("rtt_block_us", "rtt_block_p99_us") or poll ("rtt_spin_us", "rtt_spin_p99_us").
- raft: "commits_per_s", the raft messages that all members pass to their transports
  ("messages_per_commit", "bytes_per_commit"), the bytes on the network, with headers and
  retransmissions ("wire_bytes_per_commit"), and the time from proposing to applying at the
  clients' member ("p50_us", "p99_us"). Only port and rafthttp count messages.
- cost and disk: "operations", "ops_per_s", the whole cluster's "packets_per_s", UDP
  "datagrams_per_s" and "wakeups_per_s" of threads, "route_changes", the leader's new WAL
  "segments", and the average member's "idle_cpu_percent" and "rss_mib".
- large: the operation's "duration_ms", and for a burst the slowest small put
  ("small_put_ms") and the puts that "failed".
- watch: the time from the start of a watch to its first event ("first_event_ms"), a lock's
  "handovers_per_s", the replayed "events_per_s", the "slowest_put_ms" while watches catch
  up, and the time from the last response of a burst to its last event ("last_event_ms").
- latency: the medians of writes, their watch events and reads ("write_p50_ms",
  "event_p50_ms", "read_p50_ms"), "write_p99_ms", and the CPU time of all members per write
  ("write_cpu_us").
- kubernetes: "writes_per_s", "write_p50_ms" and "read_p50_ms" at the API server, or for idle
  the results of cost.
- failover: the time from the fault to the first write ("min_ms", "p50_ms", "p90_ms",
  "p99_ms", "max_ms"), trials without a write within --bound ("not_within"), which count as
  taking that long, "requests" and how many "failed", the median and maximum of each trial's
  slowest request ("slowest_p50_ms", "slowest_max_ms"), and the new terms and changes of
  leader per trial ("terms_mean", "terms_max", "changes_mean", "changes_max").
- quiet: "writes_per_s", sidecars' requests that their members campaign ("posts"), the
  benchmark's status polls that no member answered ("deaf_polls"), "drained" members, and
  the leadership "transfers" that members began because of their health.
- attack: the write rates before and during the attack ("before_per_s", "during_per_s"), the
  second as a percentage of the first ("kept_percent"), and the number of the attacker's
  vote requests whose HTTP POST to a member failed ("refused").
- partition and links: the share of the time in which any member ("available_percent") and
  the average one ("reach_percent") could write, the longest time without a write
  ("longest_gap_ms"), and the time from the restart of a stopped follower until it has
  applied the writes that it missed ("back_ms").`
