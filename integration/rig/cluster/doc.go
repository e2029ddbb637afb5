// Package cluster runs etcd clusters of real processes on loopback. A cluster can consist of stock
// etcd, etcd-dv, or a mix of both.
//
// Each member keeps its data and log in its own subdirectory of the cluster's directory. Member
// processes exit when Close is called or when the parent process dies for any reason. Signals are
// always sent by process ID and never by name.
//
// A Cluster and its Members are safe for concurrent use.
package cluster
