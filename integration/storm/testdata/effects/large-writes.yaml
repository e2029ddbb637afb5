name: large-writes
claim: Probes stay small, so that they do not prolong the outage of a workload with large writes.
matrix: {members: 5, rtt: 1ms}
sites: {near: m1+m2+m3, far: m4+m5}
distances: {near<->far: 70ms}
first_leader: m1
timeline:
  - {fault: crash, target: leader}
workload: {rate: 10, size: 65536}
duration: 3s
seeds: {count: 5}
expect: [downtime.max < 700ms]
