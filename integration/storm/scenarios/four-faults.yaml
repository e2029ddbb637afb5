name: four-faults
claim: >-
  No write is lost and the cluster recovers when a CPU limit, a swapped member, a full disk and a partition overlap.
  It needs real processes and root.
matrix: {transport: [stock, dv], members: 3}
first_leader: m1
timeline:
  - {fault: cpu-limit, target: m1, for: 12s}
  - {at: 1s, fault: swap, target: m2, for: 11s}
  - {at: 3s, fault: full-disk, target: m3, for: 5s}
  - {at: 7s, fault: partition, target: m1, for: 3s}
warm_up: 1s
duration: 16s
seeds: {count: 3}
workload: {rate: 200}
expect:
  - missed.max = 0
  - failed.sum = 0
