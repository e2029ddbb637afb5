name: rate-1
claim: Links carry 1 Mbit/s.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: bandwidth, target: all, limit: 1000000}
