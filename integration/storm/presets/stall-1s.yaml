name: stall-1s
claim: All links stall for 1 s every 5 s.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: hold, target: all, for: 1s, every: 5s}
