// Package shm implements [fabric.Port] over shared memory, for processes on the same Linux host. A
// sender writes frames directly into ring buffers in the receiver's memory. On other systems, [New]
// returns [ErrUnsupported].
//
// # Usage
//
// Each member calls [New] with the same directory and then calls [Port.Connect] for every peer. In
// addition to the rules of package fabric, the caller must observe the following:
//
//  1. Both members call Connect, each with the other's incarnation and the same key. The key must
//     be new for each pair of incarnations.
//  2. Both members run on the same host (compare [HostID]) and as the same user.
//  3. The directory is on a local file system, and no component of its path is writable by other
//     users.
//  4. A link stays up as long as the peer's process exists, even if that process hangs. Only
//     tickets and the peer's own messages show whether it is making progress.
//
// # Handshake
//
// Each member listens on a Unix socket in the directory. Both sides check the other's user ID
// (SO_PEERCRED) and pass file descriptors (SCM_RIGHTS) for their memory and their doorbell. The
// memory is a memfd, so it is freed when the last process unmaps it. Its size is sealed, so a peer
// cannot truncate memory that is in use.
//
// The kernel closes the connection when either process exits, which takes the link down. A
// restarted member replaces the socket of its killed predecessor, and a lock file prevents it from
// replacing the socket of a running one.
//
// # Doorbell
//
// Each member has a doorbell, which is a page that all its peers map:
//
//	offset  size  content                                         written by
//	     0     4  number of rings                                 every member
//	    64     4  number of the current sleep, or 0 while awake   the owner
//
// The receiver polls the doorbell for up to Options.Spin, and then waits on an eventfd in the Go
// network poller. Ringing is an atomic increment. It needs a system call only if the owner is
// asleep and the same ringer has not yet signaled that sleep. Each ringer tracks this separately,
// because another ringer may have been killed before it could signal.
//
// A peer that corrupts the doorbell can delay each wakeup by at most 250ms.
package shm
