# Source: Gunawi et al., Fail-Slow at Scale, FAST 2018.
name: slow-disk
claim: Each sync of the leader takes 100 ms longer.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: slow-disk, target: leader, delay: 100ms}
