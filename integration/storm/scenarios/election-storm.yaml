name: election-storm
claim: >
  The leader of seven members crashes. If the election timers of the others are forced to fire
  together, stock raft splits its votes and needs a second round. With its random timers, it usually
  needs one. etcd-dv elects in one round in both cases.
matrix:
  transport: [stock, dv]
  members: 7
  rtt: 20ms
  fault: [synchronised-timeouts, crash-leader]
workload: {rate: 20}
duration: 6s
seeds: {count: 20}
expect:
  - rounds.min >= 2 where transport = stock and fault = synchronised-timeouts
  - delivered_campaigns.min > 3 where transport = stock and fault = synchronised-timeouts
  - rounds.p50 = 1 where transport = stock and fault = crash-leader
  - rounds.max = 1 where transport = dv
  - delivered_campaigns.max = 1 where transport = dv
  - unavailable.max <= 0.25 * baseline
  - failed.sum = 0
