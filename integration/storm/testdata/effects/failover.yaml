name: failover
claim: A failover is measured even if hardly any client writes.
matrix: {transport: [stock, stock-lan, dv], kind: [kill, crash, pause, partition]}
timeline: [{at: 500ms, fault: $kind, target: leader}]
workload: {rate: 1}
warm_up: 500ms
duration: 4s
seeds: {count: 3}
expect:
  - elections.min = 1
  - unavailable.min > 0
  - unavailable.min > 800ms where transport = stock
  - unavailable.p50 < 0.2 * baseline
  - unavailable.max < 30ms where transport = dv and kind = kill
  - unavailable.min > 30ms where transport = dv and kind = crash
  - time_to_leader.max < 100ms where transport = dv
