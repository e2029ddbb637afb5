name: sample
claim: etcd-dv replaces a killed leader sooner than stock etcd.
matrix:
  transport: [stock, dv]
timeline:
  - {fault: kill, target: leader}
warm_up: 2s
duration: 4s
seeds: {count: 2}
expect:
  - unavailable.p50 <= 0.5 * baseline
