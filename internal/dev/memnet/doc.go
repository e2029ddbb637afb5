// Package memnet is an in-memory replacement for TCP, for tests that run in virtual time.
//
// The clock of a testing/synctest bubble advances only while every goroutine is durably blocked,
// which a goroutine that reads a socket is not. The listeners and connections of this package block
// durably. Unlike those of net.Pipe and gRPC's bufconn, they have TCP addresses and return the
// errors of a socket, from which the transport concludes that a peer has exited.
package memnet
