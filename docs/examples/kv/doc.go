// Command kv is a small replicated key-value store built on go.etcd.io/raft. It shows how to
// migrate a program from rafthttp to raftdv. The migration itself changes one import and one type
// name in transport.go. The example also enables the optional features that rafthttp lacks.
//
// Start three members, each in its own terminal:
//
//	go run ./docs/examples/kv --id 1 --cluster http://127.0.0.1:12379,http://127.0.0.1:22379,http://127.0.0.1:32379 --listen 127.0.0.1:12380
//	go run ./docs/examples/kv --id 2 --cluster http://127.0.0.1:12379,http://127.0.0.1:22379,http://127.0.0.1:32379 --listen 127.0.0.1:22380
//	go run ./docs/examples/kv --id 3 --cluster http://127.0.0.1:12379,http://127.0.0.1:22379,http://127.0.0.1:32379 --listen 127.0.0.1:32380
//
// Write to one member and read from another:
//
//	curl -X PUT http://127.0.0.1:12380/colour -d blue
//	curl http://127.0.0.1:22380/colour
//
// Each member stores its log in the directory given by --dir, by default runs/kv-1 to runs/kv-3. A
// restarted member catches up from the others. The log is never compacted.
package main
