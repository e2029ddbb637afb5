name: slow-disk-all
claim: Every member needs 400 ms for each sync of its WAL.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: slow-disk, target: all, delay: 400ms}
