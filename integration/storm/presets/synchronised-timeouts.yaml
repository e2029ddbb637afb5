# Source: Ongaro 2014, §3.4.
name: synchronised-timeouts
claim: The leader crashes while all members have equal election timeouts and tick in phase.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: align-timers, target: all}
  - {fault: crash, target: leader}
