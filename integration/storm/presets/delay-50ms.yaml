name: delay-50ms
claim: Packets take 50 ms longer in each direction.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: delay, target: all, delay: 50ms}
