# Source: Alfatafta et al., OSDI 2020.
name: asymmetric-delay
claim: The leader's packets take 50 ms longer.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: delay, target: leader->followers, delay: 50ms}
