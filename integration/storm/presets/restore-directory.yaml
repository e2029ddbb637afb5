name: restore-directory
claim: A follower restarts from an old copy of its directory.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: restore-directory, target: follower}
