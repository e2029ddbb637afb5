name: placement
claim: >
  Two members share a site, and a rolling restart leaves the third, distant one as the leader. With
  stock etcd, every write then crosses the distance for good. etcd-dv moves the leader back after a
  minute, so its median write is as fast as on a local network.
matrix:
  transport: [stock, dv]
  rtt: 1ms
  far: [1ms, 20ms, 60ms, 100ms, 140ms]
sites: {home: m1+m2, remote: m3}
distances:
  home<->remote: $far
first_leader: m1
timeline:
  # m2 misses some writes, so only m3 can succeed m1.
  - {fault: kill, target: m2, for: 2500ms}
  - {at: 2s, fault: kill, target: m1, for: 6s}
duration: 7m
workload: {rate: 5}
seeds: {count: 3}
expect:
  - latency.max < 10ms where transport = dv
  - latency.p50 <= 0.2 * baseline where far = 20ms
  - latency.p50 <= 0.1 * baseline where far = 60ms
  - latency.p50 <= 0.1 * baseline where far = 140ms
  - elections.max = 1 where transport = stock
  - elections.max = 1 where far = 1ms
  - elections.min = 2 where transport = dv and far = 20ms
  - elections.max <= 2
  - failed.sum = 0
