name: x
timeline:
  - {fault: pause, target: leader, for: 80}
  - {fault: pause, target: leader, every: 2s}
  - {at: 5s, fault: kill, target: leader}
