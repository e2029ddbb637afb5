name: disk-stall-follower
claim: A follower cannot sync its disk.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: stall-disk, target: follower}
