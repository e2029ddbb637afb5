name: fabrics
claim: >
  On simulated models of each fabric, etcd-dv delivers in order and replaces a crashed leader within three
  rounds. Disks take about a millisecond, which hides most differences between the fast links. On the
  time-triggered one (tte), each message also waits for its sender's slot.
matrix:
  transport: [stock, dv]
  delivery: ordered  # stock ignores it
  link: [ethernet, ib-rc, rapidio, sharp, data-vortex, tte]
  members: [3, 5]
  kind: [none, crash]
timeline:
  - {at: 200ms, fault: $kind, target: leader}
warm_up: 1s
duration: 4s
seeds: {count: 6}
expect:
  - ordered.min >= 99 where transport = dv
  - delivered_campaigns.max <= 3 where transport = dv
  - latency.p50 <= 1.25 * baseline where kind = none
  - tail_latency.p50 <= 100ms where transport = dv
  - failed.sum = 0
