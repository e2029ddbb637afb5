name: rate-5
claim: Links carry 5 Mbit/s.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: bandwidth, target: all, limit: 5000000}
