name: freeze-disk-leader
claim: The leader cannot write to its file system.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: freeze-disk, target: leader}
