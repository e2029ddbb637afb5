// Package leases keeps the answers of an etcd leader about leases current, and renews leases in
// batches.
//
// [Lessor] wraps etcd's lessor (docs/decisions/0014-leases.md). [KeepAliveStream] gathers the
// renewals of a client's stream (docs/decisions/0023-renewal-batches.md).
package leases
