name: flapping
claim: One link of the leader goes down and up, for 0.3 s each.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: cut, target: first-leader<->first-follower, for: 300ms, every: 600ms}
