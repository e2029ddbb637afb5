// Package metrics counts what a transport does, for Prometheus: etcd's own metrics of the peer
// network, under their names, and those that begin with raftdv_.
//
// Counting is an atomic addition; nothing is looked up for a message. Figures that others keep are
// asked for when somebody scrapes.
//
// A counter is shown as 0 before its first event, as rate and increase miss that event otherwise.
// raftdv_messages_total is the exception: most of its 200 series for each peer would stay 0.
package metrics
