name: rate-10
claim: Links carry 10 Mbit/s.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: bandwidth, target: all, limit: 10000000}
