name: overload
claim: If the leader is killed while it sends more than its links carry, the arbiters replace it at once.
matrix: {transport: dv, rtt: 1ms}
sites: {home: m1, remote: m2+m3}
distances: {home<->remote: 70ms}
first_leader: m1
timeline:
  - {fault: kill, target: leader}
workload: {rate: 300, size: 65536}
warm_up: 3500ms
duration: 2s
seeds: {first: 7002, count: 6}
expect:
  - gave_up.sum = 0
  - rounds.max = 1
  - unavailable.max < 300ms
