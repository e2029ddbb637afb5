// Package existing lets the laboratory use an etcd cluster that it did not start, without harming it.
//
// [Open] checks that the cluster may be used, and returns a client for each endpoint. All keys of these
// clients lie below a new prefix. The caller
//
//  1. neither compacts, defragments nor changes members, and limits its rate of requests,
//  2. stops writing when [Cluster.AwaitFull] returns, and
//  3. calls [Cluster.Close], which removes the clients' keys and leases, even if it was interrupted.
//
// Faults need [Commands], which the user writes. A [Control] proves that they act on the members, and
// runs them. Close repairs what is left.
package existing
