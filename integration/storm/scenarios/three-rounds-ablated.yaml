name: three-rounds-ablated
claim: >
  Without the election arbiter, elections can take more than three rounds, and last longer. The
  same transport under the same faults violates the expectations of three-rounds.yaml, so
  this experiment exits with status 1.
matrix:
  transport: dv-no-arbiter
  members: [5, 7]
  link: ethernet
  fault: [crash-leader, synchronised-timeouts]
  nominees: [1, 2]
  phase: [campaign, victory]
  loss: [0, 0.01]
timeline:
  - {fault: crash, target: nominee, count: $nominees, phase: $phase}
exclude:
  - {members: 5, nominees: 2}
seeds: {count: 100}
warm_up: 200ms
duration: 8s
workload: {rate: 20}
expect:
  - rounds.max <= 3
  - delivered_campaigns.max <= 3  # stricter, because a round can have several candidates
  - failed.sum = 0
  - time_to_leader.p99 <= 400ms
