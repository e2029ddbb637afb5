# Source: Alfatafta et al., OSDI 2020.
name: one-way-to-follower
claim: The packets from the leader to one follower are dropped.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: cut, target: leader->follower}
