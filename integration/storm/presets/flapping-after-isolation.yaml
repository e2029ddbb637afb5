# Source: Cloudflare, A Byzantine failure in the real world, 2020-11-27.
name: flapping-after-isolation
claim: The leader is isolated for 2 s, and then its links flap.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: partition, target: first-leader, for: 2s}
  - {at: 2750ms, fault: partition, target: first-leader, for: 750ms, every: 1500ms}
