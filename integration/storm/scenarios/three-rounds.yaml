name: three-rounds
claim: >
  An election run by the arbiter finishes in at most three rounds if at most two nominees
  fail, in any phase of the election. This holds with or without packet loss, with equal
  or unequal logs, and with or without relays.
matrix:
  transport: [dv, dv-no-relays]
  members: [3, 5, 7]
  link: [ethernet, ib-rc]
  nominees: [0, 1, 2]
  phase: [random, suspicion, endorsement, nomination, campaign, victory]
  loss: [0, 0.01]
  skew: [0, 20]
timeline:
  - {fault: crash, target: leader}
  - {fault: crash, target: nominee, count: $nominees, phase: $phase}
exclude:
  - {members: 3, nominees: [1, 2]}  # would leave no majority
  - {members: 5, nominees: 2}
  - {members: 7, nominees: 1}       # already covered with five members
  - {nominees: 0, phase: [suspicion, endorsement, nomination, campaign, victory]}
  - {link: ib-rc, loss: 0.01}       # this link type is lossless
seeds: {count: 40}
warm_up: 200ms
duration: 500ms
workload: {rate: 20}
expect:
  - rounds.max <= 3
  - delivered_campaigns.max <= 3  # stricter, because a round can have several candidates
  - gave_up.sum = 0
  - failed.sum = 0
  - time_to_leader.p99 <= 400ms
