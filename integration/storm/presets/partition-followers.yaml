name: partition-followers
claim: A minority of followers is cut off.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: partition, target: minority}
