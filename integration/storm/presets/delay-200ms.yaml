name: delay-200ms
claim: Packets take 200 ms longer in each direction.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: delay, target: all, delay: 200ms}
