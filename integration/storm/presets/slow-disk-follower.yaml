name: slow-disk-follower
claim: A follower needs 400 ms for each sync of its WAL.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: slow-disk, target: follower, delay: 400ms}
