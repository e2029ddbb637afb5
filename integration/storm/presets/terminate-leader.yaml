name: terminate-leader
claim: The leader is shut down.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: terminate, target: leader}
