name: mtu-576
claim: The interfaces' MTU is 576.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: mtu, target: all, limit: 576}
