name: lossy-member
claim: A follower's links lose 10 % of their packets.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: loss, target: follower, loss: 0.1}
