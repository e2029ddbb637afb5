name: crash-at-nomination
claim: The leader crashes, and so does a nominee when it learns of its nomination.
matrix: {transport: [stock, dv], members: 5}
timeline:
  - {fault: crash, target: leader}
  - {fault: crash, target: nominee, phase: nomination}
