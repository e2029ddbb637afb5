// Package leaderterm confines a decision of etcd's leader, such as the expiry of a lease, to the term in which it
// was made.
package leaderterm
