// Package pace keeps a burst of large proposals from stalling the raft loop of etcd's leader.
package pace
