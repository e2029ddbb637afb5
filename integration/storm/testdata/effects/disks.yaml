name: disks
matrix: {transport: stock, slow: [0s, 200ms], stall: [0s, 400ms]}
timeline:
  - {fault: slow-disk, target: all, delay: $slow, for: 100ms}
  - {at: 1s, fault: stall-disk, target: majority, for: $stall}
duration: 2s
seeds: {count: 2}
expect:
  - unavailable.min >= 190ms where slow = 200ms
  - unavailable.min >= 390ms where stall = 400ms
  - unavailable.max = 0 where slow = 0s and stall = 0s
  - unrecovered.max = 0
