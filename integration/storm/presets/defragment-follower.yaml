name: defragment-follower
claim: A follower is held in a defragmentation.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: defragment, target: follower}
