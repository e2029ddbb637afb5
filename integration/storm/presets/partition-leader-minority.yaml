# Source: Alfatafta et al., OSDI 2020.
name: partition-leader-minority
claim: A minority that includes the leader is cut off.
matrix: {transport: [stock, dv], members: 5}
timeline:
  - {fault: partition, target: leader-minority}
