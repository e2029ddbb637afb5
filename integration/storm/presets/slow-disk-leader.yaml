name: slow-disk-leader
claim: The leader needs 400 ms for each sync of its WAL.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: slow-disk, target: leader, delay: 400ms}
