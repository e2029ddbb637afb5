// Package guard keeps etcd's raft node from acting on outdated knowledge.
//
// [Node] holds back member changes and campaigns while the configuration is two changes old.
// [ProposeOnce] confines a decision of the leader to the term in which it was made.
package guard
