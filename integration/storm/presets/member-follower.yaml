name: member-follower
claim: A follower is replaced by a new member.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: replace, target: follower}
