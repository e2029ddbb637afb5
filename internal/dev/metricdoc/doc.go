// Package metricdoc keeps the reference of the metrics, docs/operators/metrics.md, in step with the code.
//
// Each package that exports metrics has a test that owns one section of the page. To rewrite all sections, run
//
//	go test -p 1 -run TestMetricsReferenceIsUpToDate ./ordered ./raftdv/multiraft \
//		./internal/transport/metrics ./internal/ops/sidecar \
//		./internal/etcd/ahead ./internal/etcd/inherit ./internal/etcd/revindex \
//		./internal/etcd/sharedport -update
package metricdoc
