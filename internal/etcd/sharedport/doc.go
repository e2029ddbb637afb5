// Package sharedport lets gRPC's own HTTP/2 server serve grpc-go's clients on a TLS port that also serves HTTP.
//
// On such a port, etcd runs gRPC as a handler of net/http, which takes much more CPU time. With [NewListener],
// net/http still begins every connection: it sends its settings, answers pings, and applies its timeouts and its
// checks of the cipher suite. The listener only reads along. If everything up to the first request is what
// grpc-go sends, the connection moves to gRPC's server, which reads that request. Any other client exchanges the
// same bytes with net/http as it would without this package.
//
// The content type of the first request would not be enough, because a proxy can send gRPC and plain HTTP on one
// connection. greeting.go has the conditions.
//
// A connection that has moved keeps net/http's limit on headers, may ping at any rate, and is never pinged.
// [http.Server.Shutdown] ends it gracefully, and waits for it. [grpc.Server.GracefulStop] cannot do that, because it
// aborts the calls that the same server has under net/http.
package sharedport
