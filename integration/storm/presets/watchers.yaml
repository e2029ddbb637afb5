name: watchers
claim: The leader serves 3,000 watch streams.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: watchers, target: leader}
