// Package guard keeps etcd's raft node from acting on outdated knowledge.
//
// [Node] holds back member changes and campaigns while the configuration is two changes old, and snapshots
// while a change is unapplied. It also postpones a transfer of leadership until the successor has caught up.
// [ProposeOnce] confines a decision of the leader to the term in which it was made.
package guard
