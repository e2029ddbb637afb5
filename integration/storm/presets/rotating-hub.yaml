# Source: a generalization of Ng et al., Omni-Paxos, EuroSys 2023, §2.
name: rotating-hub
claim: All links are cut except those of one member, which changes every second.
matrix: {transport: [stock, dv], members: 5}
timeline:
  - {fault: hub, target: each, for: 1s, every: 1s}
