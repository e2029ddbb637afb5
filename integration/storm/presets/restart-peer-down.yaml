name: restart-peer-down
claim: A follower restarts three times while a minority is dead and refuses no connections.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: partition, target: minority}
  - {fault: kill, target: minority}
  - {at: 1s, fault: kill, target: follower, for: 20ms, every: 1500ms, count: 3}
