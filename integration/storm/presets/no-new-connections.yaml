name: no-new-connections
claim: Members refuse new peer connections.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: refuse-connections, target: all}
