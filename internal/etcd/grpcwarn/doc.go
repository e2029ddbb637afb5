// Package grpcwarn keeps gRPC from warning of every client that disconnects with a stream open.
//
// The release of gRPC in stock etcd warns if a connection closes before the status of a unary call is written. Since
// version 1.84, the same warning also covers streams, so each watcher that exits would log one. Its text does not
// name the call, so a [Filter] drops it only if a stream has just ended, and no unary call has just been abandoned. It
// cannot see a unary call whose request never arrived whole, and drops that warning too if a stream has just ended.
package grpcwarn
