name: short-pause-leader
claim: The leader is paused for half an election timeout.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: pause, target: leader, for: 500ms}
