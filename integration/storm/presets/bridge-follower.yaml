# Source: Alfatafta et al., OSDI 2020.
name: bridge-follower
claim: Only a follower connects two halves of the cluster.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: bridge, target: follower}
