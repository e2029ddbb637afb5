name: stalled-apply
claim: The leader cannot sync its database.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: stall-apply, target: leader}
