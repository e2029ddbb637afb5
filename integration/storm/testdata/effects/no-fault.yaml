name: no-fault
matrix: {transport: [stock, dv], rtt: [auto, 300ms], rate: [2, 200]}
workload: {rate: $rate}
duration: 3s
seeds: {count: 2}
expect:
  - downtime.max = 0
  - terms.max = 0
  - ops.max < 10 where rate = 2
  - ops.min > 150 where rate = 200
  - ops.max < 200 where rtt = 300ms # Writes of the warm-up do not count.
  - bytes_per_op.p50 > 0.5 * baseline # Rows count too.
