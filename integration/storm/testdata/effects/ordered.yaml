name: ordered
claim: With ordered delivery, an election waits for a change of view.
matrix: {rtt: 40ms, delivery: [direct, ordered]}
timeline: [{fault: kill, target: leader}]
duration: 1s
seeds: {count: 3}
expect:
  - time_to_leader.p50 < 170ms where delivery = direct
  - time_to_leader.p50 > 170ms where delivery = ordered
  - ordered.max = 0 where delivery = direct
  - ordered.min > 90 where delivery = ordered
