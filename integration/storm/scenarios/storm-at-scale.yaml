name: storm-at-scale
claim: >
  Measures the rounds, time and messages that an election takes with up to 101 voters. The
  election arbiter supports 32 voters, and larger clusters use raft's own elections.
matrix:
  transport: [stock, dv-no-relays]
  members: [3, 5, 9, 17, 31, 51, 101]
  fault: crash-leader
seeds: {count: 10}
warm_up: 500ms
duration: 8s
workload: {rate: 20}
baseline: stock
expect:
  - failed.sum = 0
  - delivered_campaigns.max <= 3 where transport = dv-no-relays and members = 17
  - delivered_campaigns.max <= 3 where transport = dv-no-relays and members = 31
  - unavailable.p50 <= 0.5 * baseline where transport = dv-no-relays and members = 31
