// Package admin serves the gRPC admin API of one member. Package adminpb defines the service,
// raftdv.v1.Admin. It carries the types of package status as JSON.
//
// [Server.Register] adds the service to an existing gRPC server; etcd-dv does this on its client
// listeners. Do not serve it through grpc.Server.ServeHTTP, which buffers requests without limit.
//
// The API exposes no keys or values, but it shows the addresses of the members. By default
// every caller that can reach the listener may read, and no caller may make changes. Pass an
// [Authorizer] to change either default.
package admin
