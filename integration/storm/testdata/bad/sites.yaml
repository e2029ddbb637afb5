name: x
sites:
  east: m1
  west: m1+m2
  north: m4
  leader: m3
  a+b: m3
  south: $group
first_leader: east
