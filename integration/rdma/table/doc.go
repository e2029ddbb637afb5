// Command table writes the table of docs/operators/rdma.md: how the tests of the last make test-rdma ended.
//
//	go run -C integration ./rdma/table ../.build/rdma.log ../docs/operators/rdma.md
package main
