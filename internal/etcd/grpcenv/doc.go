// Package grpcenv makes our release of gRPC serve the clients that the release in stock etcd serves.
// Package etcdhook imports it for that side effect.
//
// Since version 1.84, gRPC starts a unary call only after the client has closed its side of the
// stream, so a client that never does would wait forever. The only switch is an environment variable,
// which gRPC reads while it is initialized. This package is initialized earlier, because it imports
// only os, and Go takes the packages that are ready in the order of their paths. gRPC plans to
// remove the variable in version 1.92, and a test of etcd-dv fails once it has no effect.
package grpcenv
