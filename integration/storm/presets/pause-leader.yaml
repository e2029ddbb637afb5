name: pause-leader
claim: The leader is paused.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: pause, target: leader}
