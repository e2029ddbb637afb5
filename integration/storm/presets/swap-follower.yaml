name: swap-follower
claim: A follower restarts with the other server.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: swap, target: follower}
