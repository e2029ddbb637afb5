// Command kv is a small replicated key-value store built on raftdv.Node. It keeps its log and
// snapshots on disk, serves linearizable reads, and adds and removes members while it runs.
//
// Start three members, each in its own terminal:
//
//	go run ./raftdv/examples/kv --id 1 --cluster http://127.0.0.1:12379,http://127.0.0.1:22379,http://127.0.0.1:32379 --listen 127.0.0.1:12380
//	go run ./raftdv/examples/kv --id 2 --cluster http://127.0.0.1:12379,http://127.0.0.1:22379,http://127.0.0.1:32379 --listen 127.0.0.1:22380
//	go run ./raftdv/examples/kv --id 3 --cluster http://127.0.0.1:12379,http://127.0.0.1:22379,http://127.0.0.1:32379 --listen 127.0.0.1:32380
//
// Write to one member and read from another:
//
//	curl -X PUT http://127.0.0.1:12380/colour -d blue
//	curl http://127.0.0.1:22380/colour
//
// Add a fourth member, start it with --join, and remove the first:
//
//	curl -X PUT http://127.0.0.1:12380/members/4 -d http://127.0.0.1:14379
//	go run ./raftdv/examples/kv --id 4 --join --cluster http://127.0.0.1:12379,http://127.0.0.1:22379,http://127.0.0.1:32379,http://127.0.0.1:14379 --listen 127.0.0.1:14380
//	curl -X DELETE http://127.0.0.1:22380/members/1
//
// Each member stores its data in the directory given by --dir, by default runs/kv-ID. A member is
// restarted with the command that first started it.
//
// Prometheus can scrape /debug/metrics, and "raftdv status" takes the addresses in --listen as its endpoints.
//
// If a majority is lost for good, a survivor can become the only voter of a new cluster. Acknowledged writes that it
// lacks are lost. Stop all members and copy their directories. Run each survivor's command with --log-end, and then
// that of the one with the highest term and index once with --recover. Start it with the --cluster-id that this
// prints, and add the others again, each with that flag, --join and an empty directory.
//
// Package [github.com/raftdv/dv/fabric/mesh/examples/netflags] describes the flags for shared memory, RDMA
// and TLS. This shows which fabric reaches each peer:
//
//	curl http://127.0.0.1:12380/debug/dv
//
// The store is small, so its snapshots travel in memory, in raftpb.Snapshot.Data. The example in
// raftdv/multiraft/examples/shards streams its snapshots, and a storage does that for a Node in the same way.
//
// The file member.go has the Ready loop and the requests, log.go the storage, recover.go the recovery,
// and main.go the HTTP API.
package main
