name: x
timeline:
  - {fault: freeze, target: leader}
  - {fault: pause, target: boss}
  - {fault: pause, target: m4}
