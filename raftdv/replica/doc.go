// Package replica replicates a state machine with raft. The program supplies a [StateMachine], which applies
// commands, and saves and restores its state. A [Replica] does the rest: it runs a [raftdv.Node], keeps the log and
// the snapshots on disk, and compacts them. The package is experimental.
//
// Call [Create] once at each of the first members. From then on, each member opens a replica with an empty state
// machine:
//
//	r, err := replica.Open(replica.Config{
//		ID: 1,
//		Config: raftdv.Config{
//			Dir:     "/var/lib/app",
//			Network: mesh.Config{ClusterID: 1, Peers: urls, TLS: mutualTLS},
//		},
//	}, machine)
//
// At any member, [Replica.Propose] commits a command and returns the state machine's result, and [Replica.Read]
// reads the state. Both are linearizable. The program should exit when [Replica.Done] is closed. The directory
// raftdv/replica/examples/durablemap has a complete service.
//
// Without mutual TLS, anyone who can reach a member can read and replace the data; see docs/library/network.md. Set
// Network.Logger, which reports wrong URLs, cluster IDs and certificates.
//
// # Unknown outcomes
//
// A call commits its command at most once, and is retried if the leader fails. An error that wraps
// [ErrUnknownOutcome] means that the command may have been committed, or may still be. After any other error it
// never is. A program that repeats a command after ErrUnknownOutcome must make the repetition harmless, for example
// by remembering each client's last request in its state.
//
// # Changing the members
//
//  1. Call [Replica.Add] at any member. The new member becomes a learner, which receives the log but has no vote.
//  2. Open the new member's replica with an empty directory, without Create, and with the URLs of itself and of
//     the current members in Network.Peers.
//  3. Call [Replica.Promote] at the new member. It waits until the member has caught up, and makes it a voter.
//
// [Replica.Remove] removes a member. An ID is never used again, so replace a member that has lost its directory with
// one that has a new ID, and remove the old one first. Under its old ID, its vote could lose acknowledged commands, so a
// member without a log stops if it is asked to vote.
//
// # Crashes and disks
//
// A command is on the disks of a majority before it is applied. Open discards a write that a crash has interrupted,
// and refuses any other damage to the log or a snapshot with [ErrDamaged]. Only after a crash, damage that reaches the
// very last write cannot be told from an interruption. Open logs a warning whenever it discards a write.
//
// If the disk fails or is full, the replica stops, and [Replica.Err] wraps the system's error. Nothing is lost: make
// room, and open the replica again. The directory needs room for the log and three snapshots.
//
// # Recovering from a lost quorum
//
// Start the missing voters if you can. If a majority can never return, build a new cluster from a survivor. That
// loses the acknowledged commands that the survivor lacks.
//
//  1. Stop all members, and keep the others from restarting, or an old majority can run as a second cluster.
//  2. Call [LogEnd] at each survivor, and choose the one with the highest term, and then the highest index.
//  3. Keep a copy of its directory. Call [Recover] at that survivor only. It returns a new Network.ClusterID.
//  4. Open its replica with that ID, and add new members.
//
// # Limits
//
//   - The state machine is rebuilt from the latest snapshot and the log at each start.
//   - A snapshot contains the whole state, and is streamed, so it need not fit in memory. The log since the latest
//     snapshot must; see Config.SnapshotAfter.
//   - One goroutine writes the log and calls the state machine, so a slow call delays the member's part in replication.
//   - The limits of package raftdv apply too.
package replica
