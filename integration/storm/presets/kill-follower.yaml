name: kill-follower
claim: A follower is killed.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: kill, target: follower}
