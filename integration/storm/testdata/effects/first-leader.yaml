# The first leader is so distant that another member wins the first election, and must hand over.
name: first-leader
matrix: {transport: stock, heartbeat: 50ms, election: 500ms}
sites: {near: m1+m2, far: m3}
distances: {near<->far: 400ms}
first_leader: m3
timeline:
  - {fault: crash, target: m3}
duration: 3s
seeds: {count: 4}
expect:
  - elections.min = 1
  - failed.max = 0
