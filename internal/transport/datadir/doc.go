// Package datadir locks the directory of a raft member or host, and numbers the member's starts.
package datadir
