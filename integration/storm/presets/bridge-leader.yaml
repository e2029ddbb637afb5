name: bridge-leader
claim: Only the leader connects two halves of the followers.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: bridge, target: leader}
