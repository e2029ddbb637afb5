name: loss-10
claim: Links lose 10 % of their packets.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: loss, target: all, loss: 0.1}
