name: udp-policed
claim: Links carry only 200 UDP datagrams a second.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: udp-rate, target: all, limit: 200}
