name: x
timeline:
  - {fault: pause, duration: 1s}
  - {fault: pause, target: leader, for: [1s, 2s]}
