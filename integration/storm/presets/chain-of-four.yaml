name: chain-of-four
claim: All links are cut except a chain in which the leader is second.
matrix: {transport: [stock, dv], members: 4}
timeline:
  - {fault: chain, target: leader}
