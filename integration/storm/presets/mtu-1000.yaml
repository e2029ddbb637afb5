name: mtu-1000
claim: The interfaces' MTU is 1000.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: mtu, target: all, limit: 1000}
