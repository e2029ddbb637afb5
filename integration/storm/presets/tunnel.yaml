name: tunnel
claim: UDP datagrams above 1250 bytes are dropped.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: udp-size, target: all, limit: 1250}
