// Package leadertest drives a raft node as etcd's leader does, for tests of the packages that wrap that node.
package leadertest
