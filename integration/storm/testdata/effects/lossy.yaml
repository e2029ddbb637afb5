name: lossy
claim: Writes of many packets cross lossy links.
matrix: {transport: [stock, dv], loss: 0.3}
workload: {rate: 10, size: 60000}
warm_up: 500ms
duration: 2s
seeds: {count: 1}
expect: [ops.min > 5]
