name: member-changes
claim: The membership changes twice in a row.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: change-members, target: minority}
