name: pausing-leader
matrix:
  transport: [stock, dv]
  rtt: 30ms
  suspect_after: [50ms, 75ms, 100ms, 150ms, 300ms]
timeline:
  - {at: 1s, fault: pause, target: leader, for: 80ms, every: 2s}
duration: 10s
seeds: {count: 20}
