name: disk-full-follower
claim: A follower runs out of disk space.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: full-disk, target: follower}
