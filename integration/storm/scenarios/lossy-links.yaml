name: lossy-links
claim: >
  Packet loss can break the bound of three rounds. With up to 20 % loss, or more on short links,
  etcd-dv still uses hardly more terms than stock etcd, and its outage after the leader's crash is
  no longer. Nothing is expected of the other cells, in which etcd-dv can be worse in both respects.
matrix:
  transport: [stock, dv]
  members: [3, 5]
  rtt: [2ms, 20ms, 70ms]
  loss: [0, 0.05, 0.1, 0.2, 0.3, 0.4, 0.5]
  fault: crash-leader
warm_up: 5s
duration: 20s
workload: {rate: 20}
seeds: {count: 100}
expect:
  - terms.p99 <= baseline + 3 where loss = 0
  - terms.p99 <= baseline + 3 where loss = 0.05
  - terms.p99 <= baseline + 3 where loss = 0.1
  - terms.p99 <= baseline + 3 where loss = 0.2
  - terms.p99 <= baseline + 3 where loss = 0.3 and rtt = 20ms
  - terms.p99 <= baseline + 3 where rtt = 2ms
  - unavailable.p50 <= baseline where loss = 0
  - unavailable.p50 <= baseline where loss = 0.05
  - unavailable.p50 <= baseline where loss = 0.1
  - unavailable.p50 <= baseline where loss = 0.2
  - unavailable.p50 <= baseline where loss = 0.3 and rtt = 20ms
  - unavailable.p50 <= baseline where rtt = 2ms
