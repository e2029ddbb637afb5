name: retransmission
matrix: {transport: [dv, dv-no-retransmission]}
timeline: [{fault: loss, target: all, loss: 0.3}]
duration: 2s
seeds: {count: 2}
baseline: dv
expect: [ops.p50 < 0.9 * baseline]
