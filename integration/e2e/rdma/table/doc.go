// Command table updates the table in docs/operators/rdma.md with the test results of the last make
// test-rdma.
//
//	go run -C integration ./e2e/rdma/table ../.build/rdma.log ../docs/operators/rdma.md
package main
