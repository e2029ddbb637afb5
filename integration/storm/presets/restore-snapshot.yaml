name: restore-snapshot
claim: A follower restarts from an old snapshot.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: restore-snapshot, target: follower}
