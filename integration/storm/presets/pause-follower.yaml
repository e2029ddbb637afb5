name: pause-follower
claim: A follower is paused.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: pause, target: follower}
