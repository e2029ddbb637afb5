name: far-voter
claim: >
  The leader shares a site with a bare majority, so the election of its successor needs a distant
  member. etcd-dv still takes at most three rounds, gives up no election, and is no slower than
  stock etcd.
matrix:
  transport: [stock, dv]
  members: [3, 5]
  rtt: 1ms
  far: [1ms, 10ms, 70ms, 150ms, 300ms]
  kind: [kill, crash]
  home: [m1+m2, m1+m2+m3]
  remote: [m3, m4+m5]
exclude:
  - {members: 3, home: m1+m2+m3}
  - {members: 3, remote: m4+m5}
  - {members: 5, home: m1+m2}
  - {members: 5, remote: m3}
sites: {home: $home, remote: $remote}
distances:
  home<->remote: $far
first_leader: m1
timeline:
  - {fault: $kind, target: leader}
warm_up: 8s
duration: 7s
workload: {rate: 20}
seeds: {count: 10}
expect:
  - rounds.max <= 3 where transport = dv
  - gave_up.sum = 0
  - failed.sum = 0 where transport = dv
  - unavailable.p50 <= baseline
