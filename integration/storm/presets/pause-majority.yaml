name: pause-majority
claim: A majority, including the leader, is paused.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: pause, target: majority}
