name: lagging-hub
claim: A follower loses its link to the leader, and after 1 s only its links remain.
matrix: {transport: [stock, dv], members: 5}
timeline:
  - {fault: cut, target: first-leader<->first-follower}
  - {at: 1s, fault: hub, target: first-follower}
