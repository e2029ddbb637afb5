name: backoff
claim: Heavy loss on distant links causes no election storm.
matrix: {transport: [stock, dv], link: wan, loss: 0.4, fault: crash-leader}
workload: {rate: 20}
warm_up: 5s
duration: 20s
seeds: {count: 8}
expect: [terms.max <= baseline + 3]
