# Source: Ng et al., Omni-Paxos, EuroSys 2023, §2.
name: chained
claim: The link between the leader and one follower is cut.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: cut, target: leader<->follower}
