name: jitter
claim: Packets take 5 to 35 ms longer in each direction.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: delay, target: all, delay: 20ms, jitter: 15ms}
