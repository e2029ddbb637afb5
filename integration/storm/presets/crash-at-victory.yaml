name: crash-at-victory
claim: The leader crashes, and so does a nominee when it wins.
matrix: {transport: [stock, dv], members: 5}
timeline:
  - {fault: crash, target: leader}
  - {fault: crash, target: nominee, phase: victory}
