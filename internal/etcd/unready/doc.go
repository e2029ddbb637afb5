// Package unready lets an etcd member say why it has no leader, before it serves clients.
//
// etcd opens its client listeners at once, but accepts no connection until it has had a leader. Clients wait in the
// kernel's queue meanwhile, and gRPC's balancer avoids the member. [Listen] keeps that as it is, unless the member has
// something to report. It then accepts the connections, answers the requests for a few pages, and passes all other
// connections to etcd when that is ready, without having written to them.
//
// The path of an HTTP request over TLS is visible only after the handshake, and etcd cannot take over a TLS session.
// Such a request for another page waits too, and is then redirected to its own URL.
package unready
