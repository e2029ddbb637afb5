name: mtu-1200
claim: The interfaces' MTU is 1200.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: mtu, target: all, limit: 1200}
