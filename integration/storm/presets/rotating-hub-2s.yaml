name: rotating-hub-2s
claim: All links are cut except those of one member, which changes every 2 s.
matrix: {transport: [stock, dv], members: 5}
timeline:
  - {fault: hub, target: each, for: 2s, every: 2s}
