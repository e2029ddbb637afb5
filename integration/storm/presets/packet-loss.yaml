name: packet-loss
claim: Links take 5 ms longer, and lose 5 % of their packets.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: delay, target: all, delay: 5ms}
  - {fault: loss, target: all, loss: 0.05}
