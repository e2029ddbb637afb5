// Package bootstrap is how members meet: control streams between this member and its peers,
// directly or by relays, and what sessions of udp, shm and verbs are made of.
//
// [Local] is this member. It dials its peers, and answers them as an http.Handler under [Path].
// [Peer] is one of them. It hands connections to the ports of package fabric/stream, and tells a
// [Handler] who the peer is and when its process is gone; that says in turn what views know
// of the link. Nothing here knows messages, routes or raft.
//
// # Two members meet
//
// Who dials receives: the frames of b reach a on the connection that a has dialled to b's
// URL. So their sender is who owns that URL, which TLS proves, and not who claims to be b.
// There is one such control stream in each direction.
//
//	a to b's URL:  GET /raft/dv, Upgrade: raftdv
//	               hello: a, its incarnation, key A1, token Ta
//	b:             101; hello: b, its incarnation, key B1       b's frames flow to a
//	b to a's URL:  GET /raft/dv, Upgrade: raftdv
//	               hello: b, key B2, token Tb, proof of Ta
//	a:             101; hello: a, key A2                        a's frames flow to b
//	a to b's URL:  GET /raft/dv, X-Dv-Prove
//	               hello: a, key A1, proof of Tb
//	b:             204
//
// The last request is for who has dialled before it was dialled, and had no token to show.
// A hello also names the versions, features and fabrics that a member has.
//
// # What proves what
//
//   - TLS proves who owns a URL, as for rafthttp. Whoever has any certificate of the cluster can
//     dial in another member's name.
//   - A token is given out under a peer's URL. Its proof, an HMAC over both members, their
//     incarnations and the key of one stream, shows that a dialler was reached there. While a
//     proven stream lives, dials without a proof are refused with 409, and who has none gets no
//     relay.
//   - When a peer loses a URL, its token is replaced, and the former one proves nothing from then on.
//     Connections and keys that exist are replaced when the peer answers under a new URL.
//   - The peer's process is the one that answers under its URL, whatever number it has. A newer one
//     that has only dialled here is forgotten then.
//   - Keys of udp, shm and verbs mix two secrets. One is the key exchange (ECDH, P-256) on the control stream that the
//     lower id dialled, bound to the TLS session of that stream. The other is the token that the higher id
//     sent when it dialled the lower one. If only one of the two streams has TLS, it is that one and the
//     other dial's token. If the TLS session cannot be bound, there are no keys.
//   - Without TLS the keys are as safe as the control streams: they are secret from an eavesdropper, and from an
//     active attacker too if a service mesh or a VPN protects the peer URLs.
//
// # Other answers
//
// 404 without X-Dv-Wire: stock etcd, which is asked again every [Config].StockRetry, or when it
// dials here. 404 with it: the peer does not know this member yet. 410: this member was
// removed. 412: other cluster, versions or features. 503: no room for a tunnel.
//
// # Relays
//
// Members that have lost each other dial through a tunnel of one that reaches both: a request with
// X-Dv-Via names its end, and what runs inside is a control stream as above, with TLS between
// the ends. The token is left out, as who relays in clear would see it.
//
// # Bounds
//
//	hello                   16 KiB
//	dials of a peer         Config.DialLimit; 6 more, 2 ms apart, while its death is in doubt
//	a dial without answer   5 s; 0.5 to 8 s when the peer has dialled here meanwhile
//	a proof                 5 s
//	tunnels kept for others 64, 8 for one member, over 8 members, each made within 1 s
//	relays asked for one    4, 50 ms apart
package bootstrap
