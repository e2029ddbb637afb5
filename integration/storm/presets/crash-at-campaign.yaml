name: crash-at-campaign
claim: The leader crashes, and so does a nominee when it requests votes.
matrix: {transport: [stock, dv], members: 5}
timeline:
  - {fault: crash, target: leader}
  - {fault: crash, target: nominee, phase: campaign}
