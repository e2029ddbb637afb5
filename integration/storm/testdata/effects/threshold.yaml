name: threshold
matrix: {suspect_after: [50ms, 500ms]}
timeline: [{fault: pause, target: leader, for: 200ms, every: 1s}]
duration: 3s
seeds: {count: 2}
expect:
  - elections.min >= 1 where suspect_after = 50ms
  - elections.max = 0 where suspect_after = 500ms
  - downtime.min > 590ms where suspect_after = 500ms
  - downtime.max < 650ms where suspect_after = 500ms
