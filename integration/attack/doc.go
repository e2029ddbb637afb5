// Package attack has one member of a cluster lie, in each of the ways that package liar knows, and tells what comes of it: in the
// simulator, among real processes of etcd-dv, and among those of stock etcd. Members run on loopback addresses of their own, each
// with its certificate.
package attack
