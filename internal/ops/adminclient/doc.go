// Package adminclient queries the transport state of running etcd-dv members over gRPC or HTTP. It
// handles TLS and etcd authentication as etcdctl does, and adds suggested fixes to common errors.
package adminclient
