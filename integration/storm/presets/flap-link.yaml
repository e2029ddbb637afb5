name: flap-link
claim: One link of the leader goes down and up, for 0.1 to 1.3 s each.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: cut, target: first-leader<->first-follower, for: 700ms, vary: 600ms, every: 1400ms}
