// Package status defines what a member reports about itself: its state, a [Member], and the changes
// to that state, each an [Event].
//
// These types are the only schema. A program gets them from a raftdv.Node. Their JSON encoding is
// what [DebugHandler] serves, what the admin API carries, and what "raftdv status --json" prints.
// Fields are only ever added, so a reader must ignore those that it does not know.
//
// Member and cluster IDs are in hexadecimal, as in etcd. No type contains keys or the contents of
// messages.
package status
