// Package demo demonstrates a leader failover on a real cluster. It writes under load, kills and
// restarts the leader, and verifies that no acknowledged write was lost.
//
// [Run] prints each step and returns an error if a write is missing. It always removes its
// processes and files before it returns.
package demo
