name: flap-leader
claim: All links of the leader go down and up, for 0.1 to 1.3 s each.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: partition, target: first-leader, for: 700ms, vary: 600ms, every: 1400ms}
