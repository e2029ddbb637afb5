# Source: Alfatafta et al., OSDI 2020.
name: one-way-from-follower
claim: The packets from one follower to the leader are dropped.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: cut, target: follower->leader}
