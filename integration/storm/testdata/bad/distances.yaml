name: x
sites: {east: m1, west: m2, north: m3}
distances:
  east<->west: 10ms
  west<->east: 20ms
  east->north: 10ms
  east<->east: 1ms
  east<->south: 10ms
  east<->north: 10
  west<->north: 3s
