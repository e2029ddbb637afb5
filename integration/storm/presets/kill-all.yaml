name: kill-all
claim: Every member is killed.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: kill, target: all}
