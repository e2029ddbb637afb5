# Source: Alfatafta et al., OSDI 2020.
name: partition-leader
claim: All links of the leader are cut.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: partition, target: leader}
