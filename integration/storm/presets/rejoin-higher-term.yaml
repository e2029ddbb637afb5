# Source: Ongaro 2014, §9.6.
name: rejoin-higher-term
claim: A follower rejoins after 3 s of isolation. Without PreVote, its term has risen.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: partition, target: follower, for: 3s}
