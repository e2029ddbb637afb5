name: kill-leader
claim: The leader is killed.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: kill, target: leader}
