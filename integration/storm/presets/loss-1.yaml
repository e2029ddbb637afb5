name: loss-1
claim: Links lose 1 % of their packets.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: loss, target: all, loss: 0.01}
