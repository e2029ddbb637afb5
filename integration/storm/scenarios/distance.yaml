name: distance
claim: >
  All members are equally far apart, and three one-way delays and two syncs fit into half the
  election timeout. etcd-dv then replaces a killed or crashed leader in at most three rounds,
  gives up no election, and is no slower than stock etcd, even just after the cluster's start.
matrix:
  transport: [stock, dv]
  members: [3, 5]
  rtt: [1ms, 10ms, 70ms, 150ms, 300ms]
  kind: [kill, crash]
  after: [0s, 8s]   # counted from the end of the warm-up
  sync: [0s, 20ms]  # added to each sync
exclude:
  - {after: 0s, rtt: [1ms, 10ms]}
  - {after: 0s, sync: 20ms}
  - {kind: kill, sync: 20ms}
timeline:
  - {at: $after, fault: slow-disk, target: all, delay: $sync}
  - {at: $after, fault: $kind, target: leader}
duration: 15s
workload: {rate: 20}
seeds: {count: 10}
expect:
  - rounds.max <= 3 where transport = dv
  - gave_up.sum = 0
  - failed.sum = 0 where transport = dv
  - unavailable.p50 <= baseline
