name: swap-leader
claim: The leader restarts with the other server.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: swap, target: leader}
