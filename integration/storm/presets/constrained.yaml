# Source: Ng et al., Omni-Paxos, EuroSys 2023, §2.
name: constrained
claim: The only member that still reaches a majority has an outdated log.
matrix: {transport: [stock, dv], members: 5}
timeline:
  - {fault: partition, target: first-follower, for: 1s}
  - {at: 1s, fault: partition, target: first-leader}
  - {at: 1s, fault: hub, target: first-follower}
