name: link-stall-1s
claim: One link of the leader stalls for 1 s every 5 s.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: hold, target: first-leader<->first-follower, for: 1s, every: 5s}
