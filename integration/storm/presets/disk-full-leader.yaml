name: disk-full-leader
claim: The leader runs out of disk space.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: full-disk, target: leader}
