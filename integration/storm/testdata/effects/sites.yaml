name: sites
matrix: {members: 5, rtt: 2ms, first: [m1, m5], event: [none, crash, partition], lost: [m1, m2+m3]}
exclude:
  - {event: none, lost: m2+m3}
  - {first: m5, lost: m2+m3}
  - {event: partition, lost: m1}
sites: {near: m1+m2+m3+m4, far: m5}
distances: {near<->far: 200ms}
first_leader: $first
timeline:
  - {fault: $event, target: $lost}
duration: 1500ms
seeds: {count: 2}
expect:
  # Distance is no outage, wherever the leader is.
  - downtime.max = 0 where event = none
  - elections.max = 0 where first = m5
  # A distant member does not hide an outage that is shorter than its round trip.
  - elections.min = 1 where first = m1 and event = crash and lost = m1
  - unavailable.min > 30ms where first = m1 and event = crash and lost = m1
  # Writes pause once when the majority moves away.
  - unavailable.min > 150ms where first = m1 and lost = m2+m3
  - downtime.max < 250ms where first = m1 and lost = m2+m3
