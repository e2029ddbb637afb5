name: links
matrix: {transport: stock, rtt: 20ms, added: [0s, 300ms], dropped: [0, 0.99]}
timeline:
  - {fault: delay, target: leader->followers, delay: $added, for: 500ms}
  - {fault: loss, target: leader, loss: $dropped, for: 500ms}
duration: 3s
seeds: {count: 2}
expect:
  - unavailable.min >= 250ms where added = 300ms
  - unavailable.min >= 250ms where dropped = 0.99
  - unrecovered.max = 0
