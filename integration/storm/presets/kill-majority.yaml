name: kill-majority
claim: A majority, including the leader, is killed.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: kill, target: majority}
