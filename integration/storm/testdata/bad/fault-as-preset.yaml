name: x
matrix: {fault: [hold, crash]}
