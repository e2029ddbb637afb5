name: x
matrix: {terms: [1s, 2s], loss: [0, 0.1]}
timeline:
  - {fault: pause, target: leader, at: $terms, for: $length}
  - {fault: loss, target: leader, loss: $loss}
