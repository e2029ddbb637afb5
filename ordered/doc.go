// Package ordered delivers messages to all members of a group in the same order, without a leader. The
// processes that belong to a group are its voters, and those that currently take part form the view. When a
// member fails or returns, a majority of the voters agrees on a new view, which has a position in the order
// too. The delivery classes are those of Totem:
//
//   - An agreed message is delivered in timestamp order as soon as no earlier one can arrive. That takes
//     one round trip. Members other than the sender need only half a round trip if none of them is sending;
//     see Config.DisableLookahead.
//   - A safe message is delivered in the same order, but only after every member of the view is
//     known to have received it. That takes one and a half round trips. See Event.Safe for the exception.
//
// A Group is one member. It runs the protocol on package [github.com/raftdv/dv/fabric/mesh].
// It also provides:
//
//   - State transfer to members that join, and catch-up for members that return. See [Config].
//   - Durability, so that the group survives the restart of all its members.
//   - Queries, which the members answer at the same position in the order. See [Group.Query].
//   - Ordered messages of any size. See [Group.SendLarge].
//   - Messages that need no total order, and whose consumers learn when they have all of them. See
//     [Key].
//   - FIFO and unordered messages to individual members. See [Group.SendTo].
//
// Durable groups, keys and seals are experimental. Members are not authenticated unless Network.TLS is set.
//
// # Replicating a state
//
// Each member opens the group with its own ID and directory, and with two functions that save and
// replace the application's state:
//
//	cfg := ordered.Config{
//		ID:       id,
//		Dir:      dir,
//		Network:  mesh.Config{Peers: urls}, // such as 1: "http://10.0.0.1:7001"
//		Snapshot: snapshot,
//		Restore:  restore,
//		Durable:  true, // keep the messages on disk
//	}
//	g, err := ordered.Open(cfg)
//
// One goroutine then receives the events for as long as the group is open, and is the only one that
// changes the state. Every member does so, also for the messages that it has sent itself:
//
//	for {
//		e, err := g.Receive(ctx)
//		if err != nil {
//			return err
//		}
//		if e.Kind == ordered.KindMessage {
//			apply(e.Body) // SendLarge and Produce, if they are used, cause further kinds of event.
//		}
//	}
//
// Other goroutines send changes. [Group.Send] waits for a view and for space, and the ticket completes
// when the message has its final position and, in a durable group, is on disk:
//
//	ticket, err := g.Send(ctx, fabric.ClassAgreed, change)
//	if err == nil {
//		err = ticket.Wait(ctx) // After an error, the message may or may not be delivered.
//	}
//
// The message is then acknowledged, although Receive may not have returned it yet. If the ticket fails, resend
// the message only if it is idempotent.
//
// To stop, call [Group.Leave]. In a rolling restart, wait with [Group.WaitReady] until the restarted member has
// rejoined before stopping the next one.
//
// # The program's duties
//
//  1. Call Receive from one goroutine, starting right after Open, even on members that only send. Apply each
//     event before the next call.
//  2. Copy the state in Config.Snapshot, because the function that it returns runs while further events are
//     applied.
//  3. Start with the same initial state, usually an empty one, at every member and at every start.
//  4. Serve clients only while the latest view or notice has Event.Member set. Even then, the local state can
//     be far behind the tickets and the other members, so use [Group.Query] for a read that must be current.
//  5. If the state depends on who is in the view, change it only for [KindView], which all members receive, and
//     not for [KindNotice].
//  6. Check Event.Recovered on both views and notices. It means that the group may have lost acknowledged
//     messages.
//
// For a map named cells, the two functions of state transfer are:
//
//	cfg.Snapshot = func() func(io.Writer) error {
//		cells := maps.Clone(cells)
//		return func(w io.Writer) error { return gob.NewEncoder(w).Encode(cells) }
//	}
//	cfg.Restore = func(r io.Reader) error {
//		clear(cells)
//		return gob.NewDecoder(r).Decode(&cells)
//	}
//
// # Volatile and durable groups
//
// By default a group is volatile: it acknowledges a message when a majority of the voters has it in memory. If
// such a majority leaves the view at once, even just to restart, acknowledged messages can be lost. If no
// member of the view has the current state, the group accepts no messages until all its voters run. It then
// continues with the newest state among them. Remove any voter that is gone for good, or the group waits for it
// forever.
//
// A durable group writes its messages to a log in each member's directory; see Config.Durable. Receive returns
// the logged messages again after Open, so whatever a message causes outside the state must be idempotent.
//
//   - One slow disk slows the whole group. If one disk write keeps a member behind the majority for StallAfter,
//     that member leaves the view until the write completes.
//   - A member closes itself if its disk is full. Free space and restart it.
//   - If Open returns [ErrDamaged], move the whole directory away and start the member on an empty one. Until
//     that member has received the state from the others, it does not count toward the majority that must
//     return after all members stop.
//
// A process can follow the messages of a durable group without being a member, if a member passes them on, as
// in ordered/examples/table. Such a subscriber can resume at any member after the last Event.Index that it has
// seen. It must discard its state and fetch the whole state again if that member's State.GroupID has changed,
// as after [Recover], because indexes are then used again.
//
// # Members
//
// The members of a group are its voters, and it works while a majority of them does. A group begins with one:
// call [Found] once, before that member's first Open. Then open each further member on an empty directory, with
// a running voter in its Network.Peers, and call [Group.AddVoter] at any voter. To replace a dead member, open
// the new one in the same way, and call at any voter:
//
//	err := g.RemoveVoter(ctx, 3)
//	if err == nil {
//		err = g.AddVoter(ctx, 4, "http://10.0.0.4:7001")
//	}
//
// Give a group three to seven members. Every member must hear from every other, so latency grows with their
// number, and traffic with its square.
//
// If a voter's URL has changed, list the new one in the other members' Network.Peers. If a restarted member
// knows no running voter's URL, list one in its Network.Peers.
//
// A group stops if it loses its majority for good. [Recover] continues a durable one from one member's
// directory, and a volatile one must be founded anew.
//
// # Limits
//
// The limits of all packages, in docs/library/README.md, apply too. [Group.AddVoter], [Key] and [ErrDiverged]
// have further ones.
//
//   - A group has at most 32 voters.
//   - Byzantine members are not tolerated. For example, a member that forwards a message can forge its sender.
//   - When a member or its links fail, delivery can pause until the others have formed a view without it,
//     usually for at most five times Config.StallAfter. After 12 times StallAfter, the members log whom they
//     wait for. A minority cannot form a view.
//   - A member whose message needs more than four times StallAfter to arrive is excluded, even if all links are
//     that slow. On such links, raise StallAfter or use SendLarge.
//   - A safe message, a query or a change of the voters waits until all earlier messages have reached every
//     member. A member whose links delay it by four times StallAfter is excluded.
//   - A member that keeps stalling the group stays out twice as long each time. Once it is healed, it can stay
//     out for up to 32 times StallAfter, unless the others are no majority.
//   - The others reject a member whose clock is over an hour ahead. Even after the clock is corrected and the
//     member restarted, it can stay excluded until the real time is within about an hour of the time that its
//     clock showed, because its directory records the timestamps that it has reserved. If there is no majority
//     without that member, no view forms.
//   - Members learn a voter's changed URL only from their own Network.Peers or [Group.AddPeer], or if the voter
//     is removed and added again. Even in the last case, a member whose Network.Peers lists the old URL
//     connects to the voter's old process, if that still answers there.
//   - Large messages and snapshots move at the slowest receiver's pace, with at most 2 MiB in flight per round
//     trip. These transfers add queueing delay to other messages, and barely progress while Send saturates
//     links or CPUs.
//   - A state transfer needs disk space for a snapshot at both ends, and starts over if its sender fails or
//     makes no progress for Config.TransferTimeout. The group slows down if the joining member cannot catch up.
//   - A volatile group keeps acknowledging messages even while only one member has the state. If that member
//     fails then, the state is lost.
//   - A durable member keeps the log since its last snapshot in memory as well as on disk, except for messages
//     from SendLarge. It writes its whole state to disk whenever the log has grown by Config.MaxHistory, so
//     raise that setting for gigabytes of state.
//   - On overloaded CPUs, a durable group replicates messages more slowly than a raft group.
//
// # Barriers
//
// The example named Barrier passes phases in the order, so everything sent before a barrier is
// delivered before it, and members may leave and return. Package [github.com/raftdv/dv/barrier] only
// makes a fixed set of processes wait for each other, and needs no disk.
//
// # The order of raft's messages
//
// The same protocol can give all voters of a raft group its appends and vote requests in one global
// order. Start etcd-dv with --dv-delivery=ordered, or set OrderedDelivery in the Config of a
// [github.com/raftdv/dv/raftdv.Node]. Neither needs a Group. See docs/design/order.md for the guarantees.
//
// # Further reading
//
// See ordered/examples/table for a complete application, ordered/examples/subgroups for durable shards under
// one membership, and docs/design/order.md for the design.
//
// # Forwarded frames are not authenticated
//
// A port authenticates only the last hop, so any member can forge the origin of a forwarded frame
// or row. Event.Relayed marks such deliveries, except for keyed messages, whose origin is never
// authenticated. A forwarder must check that a frame is well-formed,
// and is suspected if it forwards a malformed one. A forwarded frame that violates any other rule
// is dropped without suspecting either its forwarder or its alleged origin.
//
// # Invariants
//
// docs/contributing/invariants.md lists those of views and of the order. The services add these:
//
//   - G1: With state transfer, all applications that reach the same point in the order have the
//     same state. A snapshot or a member's earlier state and the entries that follow it have no gap and no
//     overlap.
//   - G2: A large message is delivered only if SendLarge succeeded, and with the contents that were
//     sent. O1 applies to it as to any message.
//   - G3: A consumer receives a prefix of each producer's messages for a key, once and in order.
//   - G4: A key ends after all messages of every producer that is not reported missing. A producer
//     is reported missing only if it or the consumer has left the view.
//   - G5: The applications of a durable group receive prefixes of one sequence of messages and views,
//     which contains every acknowledged message, even across restarts of all members.
//   - G6: If a volatile group with state transfer loses an acknowledged message, a later view event
//     has Recovered set.
//   - G7: All replies to a query are given at the same position in the order.
//   - G8: With state transfer, the index of a message or view is the number of messages and views that have
//     led to the application's state, including itself.
//   - G9: A change of voters succeeds only if a view that was current during the call shows it.
package ordered
