name: gave-up
claim: If votes take longer than the election timeout, the arbiters give up. That counts as one election.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: crash, target: leader}
  - {fault: slow-disk, target: followers, delay: 3s}
workload: {rate: 20}
duration: 5s
seeds: {count: 4}
expect:
  - gave_up.min = 1 where transport = dv
  - gave_up.max = 1 where transport = dv
  - gave_up.max = 0 where transport = stock
