name: partition-ring
claim: Each member reaches a majority, but no two reach the same.
matrix: {transport: [stock, dv], members: 5}
timeline:
  - {fault: ring, target: all}
