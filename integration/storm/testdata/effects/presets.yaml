name: presets
matrix:
  transport: stock
  members: 5
  fault: [rejoin-higher-term, term-inflation, simultaneous-start, synchronised-timeouts, rolling-restart]
  prevote: [true, false]
warm_up: 500ms
duration: 7s
workload: {rate: 5}
seeds: {count: 2}
expect:
  - terms.min >= 1 where prevote = false
  - terms.max = 0 where fault = rejoin-higher-term and prevote = true
  - elections.min >= 1 where fault = term-inflation
  - elections.min >= 1 where fault = simultaneous-start
  - split_votes.min >= 1 where fault = synchronised-timeouts
  - failed.sum = 0
