name: crash-at-endorsement
claim: The leader crashes, and so does a nominee when it endorses itself.
matrix: {transport: [stock, dv], members: 5}
timeline:
  - {fault: crash, target: leader}
  - {fault: crash, target: nominee, phase: endorsement}
