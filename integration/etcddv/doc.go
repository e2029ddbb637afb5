// Package etcddv tests the etcd-dv binary as a process: its command line, its configuration file, and
// the requests that a follower forwards to the leader. It contains only tests.
package etcddv
