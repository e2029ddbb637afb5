// Package dbcheck finds out whether the database of an etcd member belongs to the cluster's log.
//
// Raft guarantees that members apply the same entries, not that they apply them to the same database. A directory made by
// etcdutl snapshot restore has the right IDs and a log that matches every cluster's first entries, so a leader replays its log onto
// data that already contains it. Every member therefore compares itself with the other voters when it starts, until its database
// is verified or known to have diverged. A verified member only answers.
//
// The rules are pure functions in rules.go. Reading the database is in database.go, and the exchange with peers is in checker.go
// and peer.go. docs/decisions/0010-disk-rollback.md gives the reasons.
package dbcheck
