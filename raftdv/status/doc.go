// Package status defines what a member reports about itself: its state, a [Member], the changes
// to that state, each an [Event], and the messages that it has delivered in order, each a [TraceEntry].
//
// These types are the only schema. A program gets them from a raftdv.Node. Their JSON encoding is
// what [DebugHandler] serves, what the admin API carries, and what "raftdv status --json" includes.
// Fields are only ever added, so a reader must ignore those that it does not know.
//
// A member ID of zero stands for no member. In JSON, member IDs are hexadecimal strings, as in etcd,
// and zero is the empty string or is omitted. Cluster IDs are in hexadecimal too. No type contains
// keys or the contents of messages.
package status
