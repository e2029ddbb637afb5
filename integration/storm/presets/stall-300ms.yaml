name: stall-300ms
claim: All links stall for 0.3 s every 3 s.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: hold, target: all, for: 300ms, every: 3s}
