// Package bootstrap connects members. It establishes control streams between this member and its
// peers, directly or through relays, and derives the session keys of the udp, shm and verbs
// fabrics.
//
// [Local] represents this member. It dials its peers, and serves their requests as an http.Handler
// at [Path]. [Peer] represents one peer. It attaches connections to the ports of package
// fabric/stream, and notifies a [Handler] of the peer's identity and of its death. The Handler in
// turn reports the state of the link. The package knows nothing about frames or routes.
//
// # Handshake
//
// The member that dials is the receiver. Frames from b reach a on the connection that a dialed to
// b's URL. The sender is therefore the owner of that URL, which TLS verifies, and not merely a
// client that claims to be b. There is one such control stream in each direction.
//
//	a to b's URL:  GET /raft/dv, Upgrade: raftdv
//	               hello: a, its incarnation, key A1, token Ta
//	b:             101; hello: b, its incarnation, key B1    b's frames flow to a
//	b to a's URL:  GET /raft/dv, Upgrade: raftdv
//	               hello: b, key B2, token Tb, proof of Ta
//	a:             101; hello: a, key A2                     a's frames flow to b
//	a to b's URL:  GET /raft/dv, X-Dv-Prove
//	               hello: a, key A1, proof of Tb
//	b:             204
//
// The last request is needed because a dialed first, when it had no token from b yet. A hello also
// lists the member's protocol, wire versions, features and fabrics.
//
// A token is a secret that a member sends to a peer's URL. The peer authenticates itself with a proof that it
// has the token. Neither is related to the tokens of etcd's clients.
//
// A member also keeps one idle connection to each peer's URL, and upgrades that first when a control
// stream ends; see standby.go. [Peer.TryDial] tells whether a new connection would still succeed.
//
// # Authentication
//
//   - TLS authenticates the owner of a URL. Without [Config].Verify it does not identify the
//     dialer, because any holder of a peer certificate can dial in another member's name.
//   - A member sends a secret token to the peer's URL. The peer authenticates its own dials with a
//     proof, which is an HMAC with that token over both member IDs, their incarnations and the
//     public key of one stream. While an authenticated stream is open, dials without a proof are
//     rejected with 409. Relay requests always require a proof.
//   - When a URL is removed from a peer, the token is replaced and the old token becomes invalid.
//     Existing connections and keys are replaced once the peer responds at a new URL.
//   - The peer's current process is the one that responds at the peer's URL, whatever its
//     incarnation. A higher incarnation that has only dialed this member is then discarded.
//   - Session keys combine two secrets. The first is the ECDH (P-256) secret of the control stream
//     that the lower ID dialed, bound to that stream's TLS session. The second is the token that
//     the higher ID sent to the lower one. If only one of the two streams uses TLS, the keys come
//     from that stream and from the token of the other dial. If the TLS session is inaccessible,
//     there are no session keys. The hellos of both streams are mixed in, so each new stream
//     yields new keys.
//   - Without TLS, the keys are as secure as the control streams. They are secret from an
//     eavesdropper, and also from an active attacker if a service mesh or VPN protects the peer
//     URLs.
//
// # Error responses
//
//   - 403: the proof is wrong, or the certificate fails [Config].Verify.
//   - 404 without X-Dv-Wire: the peer runs no mesh. It is redialed every [Config].RetryInterval, and
//     as soon as it dials this member.
//   - 404 with X-Dv-Wire: the peer does not know this member yet.
//   - 410: this member was removed from the cluster.
//   - 412: the cluster ID, protocol, versions or required features do not match.
//   - 503: the relay has reached its connection limit.
//
// # Relays
//
// Two members without a working link connect through a member that reaches both. A request with the
// header X-Dv-Via names the destination and opens a relay connection, which carries an ordinary
// control stream with end-to-end TLS. The hello omits the token, because the relay could read it if
// TLS is not in use.
//
// # Priorities
//
// With [Config].Priority, control streams and relay connections carry that socket priority. A request
// with the header X-Dv-Bulk opens a connection without it, for large transfers; see bulk.go.
//
// # Limits
//
//	request header                64 KiB
//	hello size                    16 KiB
//	dials per peer                Config.DialLimit; up to 6 more, 2 ms apart, as liveness probes
//	unanswered dial               5 s; 0.5 to 8 s once the peer has dialed this member
//	authentication request        5 s
//	relay connections for others  64 in total, 8 per member, 8 hops, 1 s to connect
//	relays tried per attempt      4 at a time, 50 ms apart; a relay itself tries only one next hop
//	relayed dials of a member     32 per second, and 10 attempts per second for one peer
package bootstrap
