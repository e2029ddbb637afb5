name: x
sites: {east: [m1, m2], west: m3}
distances: {east<->west: [10ms, 20ms]}
first_leader: [m1, m2]
