name: x
sites: {east: m1, west: m2}
first_leader: $first
