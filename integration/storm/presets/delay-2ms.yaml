name: delay-2ms
claim: Packets take 2 ms longer in each direction.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: delay, target: all, delay: 2ms}
