# Source: etcd's upgrade guides.
name: rolling-restart
claim: One member is killed and restarted every second, the leader last.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: kill, target: each, for: 500ms, every: 1s, count: $members}
