name: crash-at-suspicion
claim: The leader crashes, and so does the first member that suspects it.
matrix: {transport: [stock, dv], members: 5}
timeline:
  - {fault: crash, target: leader}
  - {fault: crash, target: nominee, phase: suspicion}
