// Package download keeps track of the snapshots that an etcd member is sending to its clients.
//
// Each of them holds a read transaction of the database, for which a defragmentation waits while it blocks all other
// requests. etcd sets no limit on that time, and does not say who the client is.
package download
