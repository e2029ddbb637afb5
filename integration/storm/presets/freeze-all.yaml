name: freeze-all
claim: Every member cannot sync its disk.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: stall-disk, target: all}
