// Package multiraft runs many raft groups on one host. A [Core] is a deterministic state machine
// without goroutines, clocks or I/O. Package raftdv/multiraft runs it over the real transport, and
// the simulator runs it over a simulated network. A host has the same raft ID in all its groups.
//
// # Failure detection
//
// Hosts exchange heartbeats, and groups do not. A peer is reachable while this host hears it and it
// reports that it hears this host (peer.go). A host whose batch of Readys has been outstanding for
// too long reports that it hears nobody, so a stalled disk counts as a failure.
//
// # Sleep
//
// A leader is ticked until every reachable follower has confirmed its last index and its commit
// index (group.go). Followers are never ticked, so raft's random election timers never fire. A
// group has a timer only while it waits for something, and repeats its messages until then. A lost
// message therefore cannot leave a sleeping group behind.
//
// # Elections
//
// A replica without a usable leader sends a status, which holds the end of its log, to the other
// voters (election.go). The statuses of all groups travel in the same frames. The replica with the
// best log nominates itself, the others endorse it, and it campaigns once a majority has done so. A
// hash of the group and the host breaks ties, which spreads the leaders evenly.
//
// Replicas that cannot start an election stop sending their statuses to each other (stranded.go).
//
// # Balancing
//
// With Config.BalanceLeaders, a leader hands over to the fit voter for which that hash is best
// (balance.go). A host is unfit while its writes are much slower than a peer's (disk.go).
//
// # Notices
//
// A Ready also tells the program that a group has no leader, that a newer snapshot is needed, that a
// message came for an unknown group (notice.go), or that a replica has been removed (removal.go).
//
// # Requests
//
// A proposal is bound to the leader's term and numbered, so that it can be sent again without being
// appended twice (request.go). It is sent again only if the leader reports that it lacks it
// (receipt.go). It is proposed in a new term only when an entry of a later term has been committed
// without it. See docs/design/requests.md#retries.
//
// # Snapshots
//
// The core decides when a snapshot is sent, and its caller reads and sends it (snapshot.go). The core also
// tells the caller which entries the followers still need (compaction.go).
//
// # Stopped replicas
//
// Where plain raft would panic, the core stops the one replica and reports that in a Ready (stop.go).
// That includes a replica whose log lacks entries that it has acknowledged (lost_entries.go).
//
// # The caller's duties
//
//  1. Serialize all calls and pass a monotonic time.
//  2. After any input, call Ready. If it returns a batch, store and apply the batch, and then call
//     Advance and Ready again. Other calls may continue while a batch is outstanding.
//  3. After Ready, send the results of Frames and Snapshots. Call Settled once for every frame with
//     a ticket. [Transfer] lists the calls for a snapshot.
//  4. Call Tick at Deadline.
//
// # Invariants
//
//   - M1: Raft's safety is unaffected. The core delays and drops messages, injects MsgTimeoutNow,
//     passes on commit indexes, and sends only a leader's appends and heartbeats before their Ready
//     is stored.
//   - M2: A proposal is committed at most once, and not after a later one of the same host and class.
//   - M3: A group in which a majority of the voters reach each other elects a leader and commits.
//   - M4: An election takes at most 1 + f campaigns if f nominees fail, provided that a campaign
//     takes less than the attempt timeout. That timeout grows with the duration of the voters' batches.
//   - M5: A group without requests, whose reachable replicas are up to date, has no timer and sends
//     nothing. The same holds for a group in which no replica reaches a majority.
//   - M6: A replica is told of its removal only if a committed configuration excludes it, and it knows
//     of no later commit. It is told if it has a log and reaches a voter that it knows and that is still
//     a member.
//   - M7: Balancing moves a group through each voter at most once while no host fails, returns or
//     changes its speed. It does not move leaders because all disks have become slow.
package multiraft
