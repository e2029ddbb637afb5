name: priorities
priorities:
  m1: 101
  m2: high
  m4: 1
  leader: 1
  m3+m3: 5
