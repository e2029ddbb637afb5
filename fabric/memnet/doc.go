// Package memnet is an in-memory replacement for TCP, with which a test can run a whole cluster in the
// virtual time of testing/synctest, and cut or delay its links.
//
// The clock of a synctest bubble advances only while every goroutine is durably blocked, which a
// goroutine that reads a socket is not. The listeners and connections of this package block durably.
// Unlike those of net.Pipe and gRPC's bufconn, they have TCP addresses and return the errors of a
// socket, from which a member concludes that a peer has exited.
//
// Give each member a URL with an IP address of its own, and set Listener and Dial of its mesh.Config
// from [Network.Attach]. This works for raftdv.Node, ordered.Group and multiraft.Host. The guide
// docs/library/testing.md has a complete program and its test.
//
// # Limits
//
// Unlike a simulation on fabric/sim, a test is not deterministic: Go's scheduler orders the goroutines,
// and raft draws random timeouts. Check properties that hold in every order.
package memnet
