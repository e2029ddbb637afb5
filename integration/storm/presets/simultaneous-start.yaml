# Source: Ongaro, Consensus: Bridging Theory and Practice, 2014, §3.4.
name: simultaneous-start
claim: All members start at the same instant and tick in phase.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: align-timers, target: all}
  - {fault: kill, target: all, for: $heartbeat}
