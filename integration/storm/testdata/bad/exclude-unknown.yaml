name: x
matrix: {members: [3, 5]}
exclude: [{member: 3}]
