name: udp-cut
claim: All UDP datagrams are dropped.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: cut-udp, target: all}
