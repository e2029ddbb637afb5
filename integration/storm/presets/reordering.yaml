name: reordering
claim: Links take 5 ms longer, reorder 10 % of their packets and duplicate 1 %.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: delay, target: all, delay: 5ms}
  - {fault: reorder, target: all, share: 0.1}
  - {fault: duplicate, target: all, share: 0.01}
