// Command table is a small table that a group of processes keeps in common,
// without raft: every write is an agreed message, and all members apply the same
// writes in the same order. It shows how a program uses a group, and how a member that
// joins gets what was written before (state transfer).
//
// Start three members, each in a terminal of its own:
//
//	go run ./docs/examples/table --id 1 --peers 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003 --listen 127.0.0.1:8001 --dir ~/table1 --new
//	go run ./docs/examples/table --id 2 --peers 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003 --listen 127.0.0.1:8002 --dir ~/table2 --new
//	go run ./docs/examples/table --id 3 --peers 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003 --listen 127.0.0.1:8003 --dir ~/table3 --new
//
// Write to one, read from another:
//
//	curl -X PUT http://127.0.0.1:8001/colour -d blue
//	curl http://127.0.0.1:8002/colour
//
// Ask two members for a snapshot of the same instant. They are equal, whatever is written meanwhile:
//
//	at=$(($(date +%s) + 2)); curl "http://127.0.0.1:8001/?at=$at" & curl "http://127.0.0.1:8003/?at=$at"
//
// End one with Ctrl-C: the others go on. Start it again without --new, and it has
// what they have. The table is in memory: it is gone when more than half of the
// members end at the same time, even if another one still has it.
package main
