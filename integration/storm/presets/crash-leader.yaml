# Source: Ongaro and Ousterhout, In Search of an Understandable Consensus Algorithm, USENIX ATC 2014, §9.3.
name: crash-leader
claim: The leader's machine crashes.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: crash, target: leader}
