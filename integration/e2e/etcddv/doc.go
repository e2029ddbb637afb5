// Package etcddv tests the etcd-dv binary as a process: its command line, its configuration file, a
// failover, the requests that a follower forwards to the leader, what status says about it, and its
// hooks under the race detector. It contains only tests.
package etcddv
