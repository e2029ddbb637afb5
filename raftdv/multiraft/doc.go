// Package multiraft runs many raft groups on each of a few hosts, over one set of connections. It
// supports go.etcd.io/raft/v3 version 3.7 only. The package is experimental.
//
// A [Host] runs one replica of each group that the program adds to it. Each group may be on any
// subset of the hosts. The host's ID is the raft ID of all its replicas. The host delivers the
// Readys of all groups in batches, so that the program syncs its disk once for all of them.
//
// Hosts exchange heartbeats, and groups do not. A group without requests costs no CPU time and no
// traffic. When a host fails, the others divide the groups that it led among themselves, and retry
// the proposals and reads that were in flight. The program does not call Tick, Step or Campaign, and
// does not send messages.
//
// Start from the sharded key-value server in raftdv/multiraft/examples/shards. A host starts without groups:
//
//	host, err := multiraft.Start(multiraft.Config{
//		ID:      id,
//		Network: mesh.Config{Peers: urls}, // such as 1: "http://10.0.0.1:7101"
//		Dir:     filepath.Join(dataDir, "multiraft"),
//	})
//
// # The program's duties
//
//  1. Receive every batch from [Host.Ready]. Write the Snapshot, Entries and HardState of each Ready,
//     and make them visible through the group's raft.Storage.
//  2. Sync once if any Ready has MustSync set or contains a snapshot. The host also sets MustSync if a
//     Ready commits a configuration change, so do not leave the decision to a log that ignores it, as etcd's
//     wal does. A replica that forgets such a commit may wait for ever for the votes of removed hosts.
//  3. Apply each Ready's Snapshot and CommittedEntries. Pass configuration changes to
//     [Host.ApplyConfChange].
//  4. Call [Host.Advance] once for the batch, and only after the steps above.
//  5. Before a linearizable read, call [Host.ReadIndex], wait for its ReadState, and wait until that
//     index is applied.
//  6. After a restart, call [Host.AddGroup] for every stored replica, with raft.Config.Applied. Keep
//     the directory Config.Dir for as long as the logs. The storage's InitialState must include every
//     configuration change up to that index, or the replica may tell a member that it has been removed.
//  7. Make each raft.Storage safe for concurrent use, and keep its methods other than Snapshot fast.
//     The goroutine that calls them serves all groups and sends the host's heartbeats. Do not call the
//     Host from any method of a storage, or while holding a lock that one needs.
//  8. Check Ready.Err, which reports that a replica has stopped.
//  9. Take a snapshot when Ready.SnapshotNeeded is set, unless the storage always returns a current one.
//
// Unlike a raftdv.Node, the host does not check that duties 1 and 3 are done.
//
// # Differences from a Node
//
// Requests and errors work as for a [github.com/raftdv/dv/raftdv.Node], with these exceptions:
//
//   - ErrBusy is returned at 4,096 pending reads in one group, instead of 65,536.
//   - Propose returns ErrBusy at 4,096 pending proposals in one group, where a Node waits.
//   - With DisableProposalForwarding and no leader, Propose returns raft.ErrProposalDropped, where a Node
//     waits.
//   - One host's proposals commit in the order of its calls even when the leader changes.
//   - If a storage fails, only that group's replica stops.
//   - The Ready channel is closed when the host stops.
//
// # What a Ready reports
//
// Besides raft's data, a [Ready] may carry these notices, with or without anything to store:
//
//   - SoftState names the leader. Its Lead is raft.None during an election, and once the replica has had
//     no usable leader for 0.4s, or for up to Config.StallAfter if batches are slow. A leader that has
//     lost its majority is then reported as a follower. It may resume in the same term. Requests wait
//     for a leader in any case.
//   - Removed says that a committed configuration excludes the host, even if it was down during the change.
//     The replica must have a log, and must reach a voter that it knows and that is still a member. If
//     the host has been added again and the replica has not heard of that, replace it with an empty one.
//   - SnapshotNeeded asks for a newer snapshot, because a new or returning replica would refuse the
//     stored one.
//   - UnknownFrom reports a message for a group that the host lacks, if Config.ReportUnknownGroups is set.
//     The message may be an old one, so check that the host is meant to have a replica before adding one.
//
// # Balancing leaders
//
// By default, leaders do not move back to a host that returns. With Config.BalanceLeaders, each group
// has an order of preference among its voters, which is derived from a hash, and its leader hands over
// to the first voter that is fit. The shares of the hosts are thus equal on average, whatever the load
// of the groups. A host is fit once it has been reachable for 2s, or for up to a minute if it keeps
// failing. It is unfit while its disk is slow: for 2s, the median of its last five batches with MustSync
// has been at least 50ms, and four times that of another host.
//
// A handover delays the group's requests by about five batches, and they are retried as after any change
// of leader. A group with DisableProposalForwarding refuses proposals meanwhile. Leaders do not move
// merely for balance while a batch takes more than 200ms.
//
// Before stopping a host, a program can move leadership away by calling [Host.TransferLeadership] for each
// group that the host leads.
//
// # Creating groups and moving replicas
//
// To create a group, give each initial replica a storage that holds the same snapshot, with an index
// of at least 1 and a ConfState that lists the hosts, and a HardState with the snapshot's term and
// index. The group elects a leader once a majority of the hosts have called AddGroup.
//
// To add a replica, call AddGroup with an empty storage on the new host. Propose to add that host as
// a learner, and promote it when it has caught up. It starts from a snapshot whose ConfState must
// include it, and Ready.SnapshotNeeded asks for one if necessary. A host that is not a learner cannot
// become a voter.
//
// To remove a replica, propose its removal, and call [Host.RemoveGroup] when Ready.Removed is set. Save
// its data before deleting it, unless the remaining voters have applied the removal. In either case,
// keep the Term and Vote of its HardState, with a Commit of 0, in case the replica returns. Its
// return then costs the group at most one election.
//
// # Snapshots
//
// A program with small groups keeps its snapshots in raftpb.Snapshot.Data, as with plain raft. A storage
// that implements [github.com/raftdv/dv/raftdv.SnapshotStreamer] sends and receives streams of any size.
// In either case the host obtains a snapshot only when it can send it, on a goroutine of its own. Each
// receiving host has its own queue, so a slow one delays no other.
//
// Compact a log only as far as [Host.Compactable] allows. A follower needs the entries after its snapshot until it has
// installed that and caught up. If they are gone by then, it gets another snapshot, and under a steady load it never
// catches up.
//
// # Stopped replicas
//
// Where plain raft would panic, the host stops the one replica, and its other groups continue. The
// causes are a log that lacks acknowledged entries, a failure of the raft.Storage,
// and an invalid configuration change. The replica's last Ready has the reason in Err, and calls for
// the group return that error until [Host.RemoveGroup]. The other hosts treat the replica as failed.
//
// After [ErrLostEntries], remove the replica from the group, and add an empty one as a learner. The old one could
// help to elect a leader that lacks committed entries, so the host records the loss in the file dv-lost-entries in
// Config.Dir, and stops the replica again whenever it is added with too short a log. An empty replica does not
// vote until it has caught up, also across restarts. To create the whole group anew, give it a new ID, or delete
// its entry from that file while the host is stopped.
//
// After other errors, repair the cause and call RemoveGroup and AddGroup. If the cause is a configuration
// change that raft cannot apply, the program must skip that entry on every host, instead of passing it to
// ApplyConfChange again.
//
// # Limits
//
// The limits of all packages, in docs/library/README.md, apply too.
//
//   - An entry holds at most 16 MiB. The entries of other groups wait while a link carries it.
//   - A snapshot in raftpb.Snapshot.Data holds at most 1 GiB. A host receives at most four snapshots at
//     a time; further senders retry.
//   - Every host connects to all its peers and sends them heartbeats. Hosts that cannot reach each
//     other communicate through other hosts, provided that there are at most 32 hosts. A host that
//     gets more than 31 peers uses only direct connections until it restarts.
//   - CheckQuorum and lease-based reads depend on ticks, and are refused.
//   - Like a Node, a host drops messages with a term that no group can have reached.
//   - Only the leader that received the lost acknowledgements can detect that a replica has lost entries.
//   - Early commit, quorum reads, auditing and the detection of rolled-back disks are not available.
//   - MaxUncommittedEntriesSize does not bound the proposals that a host keeps in memory for retries.
//   - Busy groups are no faster than with plain raft, and may be slower.
//   - If the program applies one group's entries slowly, all groups of the host wait for the next batch.
//   - Each step of an election waits for the program to handle a batch of Readys, so an election takes about
//     eight times as long as the program needs for one batch. See also Config.StallAfter.
//   - After AddGroup, a replica helps to start no election until it has heard from a leader or from every
//     voter, or a second has passed. This gives an existing leader time to detect that the replica has lost
//     entries. The replica votes meanwhile only for a candidate that a majority without it has endorsed, or to which
//     a leader hands over. Neither lacks a committed entry.
//   - With Config.BalanceLeaders, the hosts' shares can be uneven with only a few dozen groups. A host measures
//     its disk only by the batches that the program syncs, so it does not notice when an idle host's disk slows
//     down or recovers.
package multiraft
