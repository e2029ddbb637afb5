// Package metrics exports a transport's Prometheus metrics: etcd's peer network metrics under their
// original names, and the metrics with the prefix raftdv_.
//
// Each member registers a collector of its own, whose series have the label "local", so that several
// members can share a registry.
//
// Counting a message is one atomic addition, without a label lookup. Values that other components
// maintain are read at scrape time.
//
// Counters are exported as 0 before their first event, because rate and increase would otherwise
// miss that event. The exception is raftdv_messages_total, most of whose 200 series per peer would
// always be 0.
package metrics
