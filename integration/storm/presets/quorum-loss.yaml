# Source: Ng et al., Omni-Paxos, EuroSys 2023, §2.
name: quorum-loss
claim: All links are cut except those of one follower.
matrix: {transport: [stock, dv], members: 5}
timeline:
  - {fault: hub, target: follower}
