name: followers
claim: The link between two followers is cut.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: cut, target: follower<->other-follower}
