// Package network implements the network layer, whose public API is in fabric/mesh. Package mesh
// describes the connections and the guarantees of a [Port].
//
// Package mesh imports this package, and declares [Config], [Identity] and [PeerState] again so that its
// documentation shows their fields. It converts between the two declarations, so the compiler keeps them equal.
//
// A gate blocks the udp, shm and verbs links to a peer while either of the two members' control streams to the
// other is down.
//
// # Running the router without a Port
//
// A Port consists of [Links], which connects, and a [reach.Router], which decides. A program whose
// protocol is a pure state machine can make the router a part of it. The two then share one lock,
// one heartbeat and one simulation. The transport of package raftdv does that. Such a program must
//
//  1. call [NewLinks], create the router from [Links.RouterPorts], and call [Links.Start];
//  2. for each peer, call [Links.NewPeer], add it to the router, and call [Peer.Start];
//  3. follow the duties that package reach lists, with the help of [PeerHandler], [Peer.Activity]
//     and [Peer.ConnectivityChanged]; and
//  4. send and publish on the ports of [Links.Fabrics] that the router chooses, and pass its
//     choice for a snapshot through [Peer.BulkFabric].
package network
