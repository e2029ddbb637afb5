// Package replica replicates a state machine with raft. The program supplies a [StateMachine], which applies
// commands, and saves and restores its state. A [Replica] does the rest: it runs a [raftdv.Node], keeps the log and
// the snapshots on disk, and compacts them. The package is experimental.
//
// Call [Create] once at each of the first members. From then on, each member opens a replica with its state
// machine, which is empty unless it is a [DurableMachine]:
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
// raftdv/replica/examples has two complete services: durablemap with its state in memory, and jobqueue on bbolt.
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
// # Work that only the leader does
//
// [Replica.Lead] waits until the member leads, and returns a context that ends with the leadership:
//
//	for {
//		leading, term, err := r.Lead(ctx)
//		if err != nil {
//			return err
//		}
//		work(leading, term) // It proposes with r.ProposeInTerm(leading, term, command).
//	}
//
// A command of [Replica.ProposeInTerm] is committed in that term or never, so it cannot follow the work of a later
// leader. That fences no effect outside the state. To fence one, pass the term to a system that rejects lower ones.
//
// # Slow state machines
//
// The state machine runs on a goroutine of its own, so a slow one causes no election. If a leader's hangs, the
// leadership moves to a voter that has applied more, about a second after that voter has. Every member logs a call
// that makes no progress for 10s.
//
// Overload is refused early: Propose returns [raftdv.ErrBusy], and the command is not committed, if
//
//   - the commands before it would take this member over 5s, or three quarters of the time until its deadline;
//   - 64 MiB of committed entries wait for this member's state machine, and half of them do not leave in a second;
//   - the leader's state machine, or those of so many voters that no majority remains, have been 32 MiB behind for a
//     second;
//   - 65,536 proposals wait at this member, or 256 MiB of commands at the leader for their commit.
//
// A follower whose 64 MiB are full takes no entries until half are applied, and may then need a snapshot. An entry
// counts as its command and 128 bytes. A member's memory holds these entries:
//
//   - applied ones of 1.25 times Config.SnapshotAfter, or up to 16 times while a snapshot is slow or fails. At that
//     size, the member waits for the snapshot, and stops if a last attempt fails;
//   - those 64 MiB, and up to 64 MiB of commands that were on their way;
//   - up to 256 MiB of uncommitted commands, and at a leader Config.MaxCatchUpBytes for its followers.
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
// member without a log stops if it is asked to vote. If a member moves, see [Replica.SetURL].
//
// While a new member receives and restores a snapshot, the cluster must write less than Config.MaxCatchUpBytes, and the
// restore must take less than Config.CatchUpTimeout if it writes over 64 MiB. Otherwise the leader logs that, and sends
// another snapshot.
//
// # Crashes and disks
//
// A command is on the disks of a majority before it is applied. Open discards a write that a crash has interrupted,
// and refuses any other damage to the log or a snapshot with [ErrDamaged]. Only after a crash, damage that reaches the
// end of the log cannot be told from an interruption, and can cost this member all writes that it covers. Open logs a
// warning when it discards a write, unless only zeros remain of it. A member that finds its snapshot damaged while
// it sends that saves another, and no receiver uses the damaged one.
//
// If the log cannot be written, the replica stops, and [Replica.Err] wraps the system's error. Nothing is lost: make
// room, and open the replica again. A snapshot of its own that fails is logged, and tried again after a delay that
// doubles from 1s to a minute. The directory needs room for the log and three snapshots, and for any older ones that
// a slow Backup still reads. With a DurableMachine, a snapshot holds only a position, except while the state is copied.
//
// A directory switches to a DurableMachine when it is opened with an empty one, and cannot switch back. The two then
// belong together, so copy or delete both at once. The log can rebuild the machine only until it is first compacted.
//
// # Backups
//
// [Replica.Backup] writes a linearizable backup at any member. [Restore] founds a new cluster of one member from it,
// and [Import] from the state of another system. A running cluster takes no restore: stop it, found the new one, and add
// the other members with empty directories and state machines.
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
//   - A state in memory is rebuilt from the latest snapshot and the log at each start.
//   - A snapshot contains the whole state, and is streamed, so it need not fit in memory.
//   - A file of format 1 has checksums only for each 32 KiB, which miss a block that is out of place, until the
//     replica replaces it.
//   - The limits of package raftdv apply too.
//
// With Config.Registerer, a replica adds the metrics raftdv_replica_* to those of its Node.
package replica
