name: link-stall-300ms
claim: One link of the leader stalls for 0.3 s every 3 s.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: hold, target: first-leader<->first-follower, for: 300ms, every: 3s}
