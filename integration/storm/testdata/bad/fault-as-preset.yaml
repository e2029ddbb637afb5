name: x
matrix: {fault: [kill, pause]}
