# Source: Ongaro 2014, §4.2.3.
name: term-inflation
claim: One member campaigns every 50 ms unless it leads, bypassing PreVote and CheckQuorum. If its log is behind, it never wins.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: campaign, target: first-follower, every: 50ms}
