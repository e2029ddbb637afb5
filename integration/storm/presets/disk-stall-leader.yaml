name: disk-stall-leader
claim: The leader cannot sync its disk.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: stall-disk, target: leader}
