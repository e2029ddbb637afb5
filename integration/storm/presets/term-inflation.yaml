# Source: Ongaro 2014, §4.2.3.
name: term-inflation
claim: One member campaigns until it leads, bypassing PreVote and CheckQuorum.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: campaign, target: first-follower, every: 50ms}
