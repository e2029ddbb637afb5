name: cpu-limit
claim: The leader hashes passwords with a quarter of a CPU.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: passwords, target: first-leader}
  - {at: 1s, fault: cpu-limit, target: first-leader}
