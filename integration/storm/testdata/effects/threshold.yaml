name: threshold
claim: A leader that survives a pause delays writes for another 50 ms, as etcd-dv does, unless the threshold is well above the pause.
matrix: {suspect_after: [50ms, 250ms, 500ms]}
timeline: [{fault: pause, target: leader, for: 200ms, every: 1s}]
duration: 3s
seeds: {count: 2}
expect:
  - elections.min >= 1 where suspect_after = 50ms
  - elections.max = 0 where suspect_after = 500ms
  - elections.max = 0 where suspect_after = 250ms
  - downtime.min > 700ms where suspect_after = 250ms
  - downtime.max < 800ms where suspect_after = 250ms
  - downtime.max < 620ms where suspect_after = 500ms
