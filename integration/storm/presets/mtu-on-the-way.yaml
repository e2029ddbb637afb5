name: mtu-on-the-way
claim: A router's MTU is 1200, with ICMP errors.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: path-mtu, target: all, limit: 1200}
