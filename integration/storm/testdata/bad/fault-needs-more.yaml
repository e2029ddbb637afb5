name: x
matrix: {members: [1, 3], fault: chained}
