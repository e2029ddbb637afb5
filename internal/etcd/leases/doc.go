// Package leases keeps the answers of an etcd leader about leases current, and renews leases in
// batches.
//
// [Lessor] wraps etcd's lessor (docs/design/requests.md#leases). [KeepAliveStream] gathers the
// renewals of a client's stream (docs/design/requests.md#renewal-batches).
package leases
