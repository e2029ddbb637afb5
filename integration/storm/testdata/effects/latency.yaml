name: latency
claim: The latency follows the round trips. Writes that are never acknowledged raise it, unless their member is stopped.
matrix: {rtt: 20ms, victim: [follower, all], kind: [none, crash, pause]}
# The fault comes first, because a write that is in flight through a member when it crashes does count.
timeline: [{at: 0s, fault: $kind, target: $victim}]
exclude: [{kind: none, victim: all}]
warm_up: 500ms
duration: 1s
seeds: {count: 3}
expect:
  - latency.min >= 20ms
  - tail_latency.max < 50ms where kind = none
  - tail_latency.max < 50ms where kind = crash and victim = follower
  - tail_latency.min > 1h where kind = pause
  - latency.min > 1h where kind = crash and victim = all
  - latency.min > 1h where kind = pause and victim = all
