// Package retention decides how far a raft leader may compact its log, for raftdv.Node and multiraft.Host.
//
// A follower that has installed a snapshot continues with the entries after it. If the leader has discarded
// those in the meantime, it sends another snapshot, and under a steady load it does so without end. The entries
// are needed from the moment at which the snapshot is opened until the follower has acknowledged them, which
// is well after the transfer has ended.
//
// [Followers] finds the entries that each follower needs, and [Meter] applies the [Limits] to them. The two are
// separate because a Meter reads the log, which must not delay the goroutine that runs raft. The package uses no
// goroutines or clocks.
package retention
