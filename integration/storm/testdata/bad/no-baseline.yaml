name: x
matrix: {transport: dv}
expect: [unavailable.p50 <= 0.5 * baseline]
