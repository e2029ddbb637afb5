# Source: Alfatafta et al., Toward a Generic Fault Tolerance Technique for Partial Network Partitioning, OSDI 2020.
name: simplex-leader
claim: The leader can send but cannot receive.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: cut, target: followers->leader}
