// Package raftdv connects the members of a program that is built on go.etcd.io/raft. Its [Node] is a
// raft.Node that carries its own messages. It normally replaces a failed leader within tens of
// milliseconds, retries the proposals and reads that the failure interrupted, and relays around failed links.
//
// Only raft 3.7 is supported, because the message types of earlier versions differ. The package
// does not depend on etcd's server.
//
// # Porting a program
//
// Replace raft.StartNode with [StartNode], and raft.RestartNode with [RestartNode]:
//
//	cfg := raftdv.Config{
//		Network: mesh.Config{
//			ClusterID: 1,
//			Peers: map[fabric.MemberID]string{
//				1: "http://10.0.0.1:2380",
//				2: "http://10.0.0.2:2380",
//				3: "http://10.0.0.3:2380",
//			},
//		},
//		Dir: filepath.Join(dataDir, "raftdv"),
//	}
//	node, err := raftdv.StartNode(raftConfig, peers, cfg) // or raftdv.RestartNode(raftConfig, cfg)
//
// If the program's ticks are not 100ms apart, also set Config.TickInterval. Then delete the
// program's transport and its ticker. The Node listens at its own URL in Peers, sends and receives
// all messages, including snapshots, and ticks itself. The Ready loop stays as it is:
//
//	for {
//		select {
//		case rd := <-node.Ready():
//			save(rd.HardState, rd.Entries, rd.Snapshot) // Sync, and update raftConfig.Storage.
//			apply(rd.Snapshot, rd.CommittedEntries)     // Call node.ApplyConfChange as before.
//			node.Advance()
//		case <-node.Done(): // The node has stopped or failed.
//			return node.Err()
//		}
//	}
//
// Propose, ProposeConfChange, ReadIndex and Stop are called as before. To switch a running cluster one
// member at a time, set Config.Fallback and keep the program's transport; see docs/library/node.md.
//
// To add a member, call [Node.ProposeConfChange] with the member's URL in the change's Context. Start
// the new member with RestartNode, an empty Storage, and the URLs of itself and the current members.
//
// Before you switch a removed member off, wait until a majority of the remaining voters have applied its removal.
// They may need its vote until then.
//
// Every member rejects a committed change that would remove or demote the last voter, where raft would panic. The
// configuration stays as it is then. To learn of that, call [Node.TryApplyConfChange] in place of ApplyConfChange.
//
// # The caller's duties
//
// The first six duties are raft's own. Where a duty says so, the Node detects that it was
// neglected: it refuses to start, or it stops and reports the reason through [Node.Err].
//
//  1. Before calling Advance, write the Ready's HardState, Entries and Snapshot to disk, and sync
//     if Ready.MustSync is set or there is a Snapshot. Also sync the HardState before storing your own
//     snapshot or applied index. The Node cannot check this. It does remember the commit of each
//     configuration change in Config.Dir, so that a crash brings no removed voter back.
//  2. Before calling Advance, add the Entries and the Snapshot to raft.Config.Storage. Call Advance
//     once for each Ready. An early or extra call is detected. Without a call, no further Ready arrives.
//  3. Pass every committed configuration change to [Node.ApplyConfChange], in log order. To reject
//     a change, pass one whose NodeId is 0. A wrong call is detected at once, and a missing one after
//     Config.ConfChangeTimeout. Entries may be applied after Advance, on another goroutine.
//  4. Store the ConfState that ApplyConfChange returns with every snapshot, and with the applied
//     index if raft.Config.Applied is used. An outdated ConfState is refused at the next start.
//  5. Serve a linearizable read only after calling [Node.ReadIndex] and applying the log up to the
//     Index of its ReadState. This holds at the leader too.
//  6. Wait for a proposal to be applied, with a timeout. After a timeout its outcome is unknown.
//  7. Keep Config.Dir for as long as the log. A directory that is in use, that belongs to
//     another member, or whose member has lost its log, is refused.
//  8. Stop serving when [Node.Done] is closed, and call [Node.Stop] at the end.
//
// Lease-based reads and raft.Config.AsyncStorageWrites are refused, and StepDownOnRemoval is always
// on.
//
// If the members elect no leader, set Network.Logger, which reports wrong URLs and cluster IDs, or
// look at the peers in [Node.State].
//
// Raft's own log lines go to raft.Config.Logger. If that is nil, they go to Network.Logger, or to
// slog.Default if there is none. They are limited to 200 of each level at once, and 20 a second on average.
//
// # Snapshots
//
// A program with a small state keeps its snapshots in raftpb.Snapshot.Data, as with plain raft. They must
// fit in memory and must not exceed 1 GiB. A storage that implements [SnapshotStreamer] sends and receives
// streams of any size. In either case the Node obtains each snapshot on a goroutine of its own, so that
// Storage.Snapshot may be slow, and a slow follower delays no other.
//
// Compact the log only as far as [Node.Compactable] allows. A follower needs the entries after its snapshot until it
// has installed that and caught up. If they are gone by then, it gets another snapshot, and under a steady load it
// never catches up.
//
// # Options
//
// Fast elections and retries are on by default. Proposals are committed at most once, and in
// order while the leader stays; see [Node.Propose]. [Config] also offers reads and writes
// through followers in one round trip, detection of Byzantine members, and ordered delivery.
// None of them adds a duty.
//
// Config.Network, a [mesh.Config], selects the fabrics, and accepts the program's own listener,
// dialer and TLS configuration. Without TLS, anyone who can reach a member's URL can act as a
// member. TLS that does not authenticate both ends is refused; see docs/library/network.md.
//
// # Monitoring
//
// To export metrics, set Config.Registerer to a Prometheus registry. The alerts in docs/operators/monitoring.md then
// apply. Serve status.DebugHandler(node.State) over HTTP at /debug/dv, and "raftdv status" judges the group as it
// does an etcd cluster, with the same exit statuses and --ok-to-stop. Pass the URLs of all members in --endpoints.
// Package [github.com/raftdv/dv/raftdv/admin] serves the same state over gRPC.
//
// To judge its disk, a Node syncs a small file in Config.Dir every 2s. It also reports a hung disk if that fails, or if
// the program holds a Ready for 0.7s. Health moves no leadership, but elections prefer a healthy member. The command
// sends no test write, so it misses a stuck program until the next Ready, and one that stalls after Advance unless its
// storage is an [ApplyReporter]. Its --wait should be a minute or more, because a Node tests new connections only every
// 30s.
//
// # Recovering from a lost quorum
//
// Start the missing voters if you can. If a majority can never return, build a new cluster from a survivor. That
// loses the acknowledged writes that the survivor lacks. The example kv does steps 2 and 3 with --recover.
//
//  1. Stop all members, and keep the others from restarting, or an old majority can run as a second cluster.
//     Choose the survivor whose last log entry has the highest term, and then the highest index.
//  2. Without starting a Node, apply its whole log, also beyond the commit index, but skip configuration changes.
//  3. Replace its log with a snapshot of that state, whose ConfState has the survivor as the only voter. Set the
//     commit index to the snapshot's, keep the term, and empty Config.Dir.
//  4. Call RestartNode with a new Network.ClusterID, which shuts the old members out. Unset Config.Fallback,
//     or shut them out of your own transport too.
//  5. Add the other members, each with an empty Storage and Config.Dir.
//
// # Limits
//
// docs/library/README.md has the limits of all packages, which apply too, and compares a Node's speed with
// rafthttp's.
//
//   - With one proposal in flight, the 99th percentile of latency is higher with a Node on the udp fabric than
//     with plain raft on rafthttp.
//   - Config.Audit enables the audit, which detects Byzantine members. Only etcd-dv can refuse unsigned
//     entries, drop forwarded proposals that would crash members, and compare the members' data. See
//     docs/operators/audit.md and backup.md.
//   - When the leader's uncommitted entries reach MaxUncommittedEntriesSize, proposals made at a follower can
//     be lost without an error, as with plain raft.
//   - If a follower's proposal is lost on its way to the leader, the leader keeps that follower's proposals in
//     order by holding back each later one for up to 5s after its arrival, while the follower resends the lost
//     one. After that time, or once it holds 65,536 proposals or 1 GiB from that follower, the leader proceeds
//     without the lost one, and discards it if it still arrives.
//
// # Related packages
//
// Package [github.com/raftdv/dv/raftdv/grpcconn] carries the connections over a program's existing
// gRPC server, on the same port. Package [github.com/raftdv/dv/raftdv/multiraft] runs thousands of
// raft groups on each host. The directory raftdv/examples/kv contains a complete program with a log on
// disk, snapshots and membership changes.
package raftdv
