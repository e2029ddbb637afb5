name: x
timeline:
  - at: 2s
    fault: crash
    target: leader
    for: 2
  - at: 1s
    fault: krash
    target: leader
  - at: 1s
    fault: cut
    target: leader<->folower
workload:
  size: 64
  rate: 0
