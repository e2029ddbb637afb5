// Package dbcheck verifies that the database of an etcd member belongs to the cluster's log.
//
// Raft guarantees that members apply the same entries, but not that they apply them to the same
// database. A directory made by etcdutl snapshot restore has the right IDs and a log that matches
// every cluster's first entries, so a leader would replay its log onto data that already contains
// it. Every member therefore compares its database with those of the other voters at startup.
//
// A member exits only if it is known to have been restored or rolled back, and a majority of the
// voters agrees on other data. It reports any other difference for as long as that lasts, and keeps
// running. A member whose database has been verified never exits.
//
// A database is called suspect if it was restored or has diverged before, and has not been verified
// since.
//
// The rules are pure functions in rules.go, which checker.go applies. peer.go compares this member with
// a peer, and majority.go compares two peers. See docs/decisions/0010-disk-rollback.md for the rationale.
package dbcheck
