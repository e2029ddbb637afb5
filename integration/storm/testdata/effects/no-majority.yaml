name: no-majority
claim: A trial reports the outage that outlasts it, and the faults that found no leader or no time.
timeline:
  - {fault: kill, target: leader+other-follower}
  - {at: 500ms, fault: pause, target: leader}
  - {fault: cut, target: m1, for: 100ms, every: 1s, count: 3}
duration: 1s
seeds: {count: 1}
expect: [missed.sum = 3, unrecovered.sum = 1, failed.sum = 1, unavailable.min > 990ms]
