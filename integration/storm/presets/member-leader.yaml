name: member-leader
claim: The leader is replaced by a new member.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: replace, target: leader}
