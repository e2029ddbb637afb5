// Package raftlog limits the rate of raft's log lines, and marks each line with its group.
//
// Raft logs every step of an election and every dropped proposal. When a host with thousands of groups
// fails, writing those lines would delay the goroutine that runs the elections.
package raftlog
