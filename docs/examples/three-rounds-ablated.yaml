name: three-rounds-ablated
claim: >
  Without the election arbiter, elections take more than three rounds and last longer. The
  same transport under the same faults violates the expectations of three-rounds.yaml, so
  this experiment exits with status 1.
matrix:
  transport: dv-no-arbiter
  members: [5, 7]
  link: ethernet
  fault: [crash-leader, crash-at-campaign, crash-at-victory, synchronised-timeouts]
  crashes: [2, 3]
  loss: [0, 0.01]
exclude:
  - {members: 5, crashes: 3}
seeds: {count: 100}
warm_up: 200ms
duration: 8s
workload: {rate: 20}
expect:
  - rounds.max <= 3
  - failed.sum = 0
  - time_to_leader.p99 <= 400ms
