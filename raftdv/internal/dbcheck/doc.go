// Package dbcheck verifies that the database of an etcd member belongs to the cluster's log.
//
// Raft guarantees that members apply the same entries, but not that they apply them to the same
// database. A directory made by etcdutl snapshot restore has the right IDs and a log that matches
// every cluster's first entries, so a leader would replay its log onto data that already contains
// it. Every member therefore compares its database with those of the other voters at startup, until
// the database is verified or known to have diverged. After verification, a member only serves its
// peers' requests.
//
// A database is called suspect if it was restored or has diverged before, and has not been verified
// since.
//
// The rules are pure functions in rules.go. database.go reads the database, and checker.go and
// peer.go implement the exchange with peers. See docs/decisions/0010-disk-rollback.md for the
// rationale.
package dbcheck
