name: overload
claim: 6,000 concurrent callers send puts.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: overload, target: all}
