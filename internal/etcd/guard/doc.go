// Package guard keeps etcd's raft node from acting on an outdated set of members.
//
// [Node] holds back member changes and campaigns while the configuration is two changes old, and snapshots
// while a change is unapplied.
package guard
