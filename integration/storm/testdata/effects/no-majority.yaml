name: no-majority
claim: A trial reports the outage that outlasts it, and the fault that found no leader.
timeline:
  - {fault: kill, target: leader+other-follower}
  - {at: 500ms, fault: pause, target: leader}
duration: 1s
seeds: {count: 1}
expect: [missed.sum = 1, unrecovered.sum = 1, failed.sum = 1, unavailable.min > 990ms]
