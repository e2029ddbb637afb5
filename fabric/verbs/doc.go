// Package verbs implements [fabric.Port] over RDMA (InfiniBand or RoCE). A sender's NIC writes
// encrypted frames directly into ring buffers in the receiver's memory. The package requires cgo
// and the build tag verbs. Without them, [New] returns [ErrUnsupported].
//
// The package is experimental, and has run only on emulated devices.
//
// Each member calls New, exchanges its [Port.Address] and a key with each peer out of band, and
// then calls Connect with a [Session].
//
// # Handshake
//
// Members exchange queue pair numbers and memory keys over TCP, authenticated with the session key.
// Each session has a queue pair in its own protection domain, so a peer's keys grant no access to
// other sessions. The TCP connection stays open to detect that a process has exited, which the NIC
// would report only after exhausting its retries.
//
//  1. The dialer creates a queue pair and sends a hello with its number and the segment's address
//     and key.
//  2. The acceptor creates and connects a queue pair, and sends its own hello.
//  3. The dialer connects and writes a full-size packet. Once that is acked, it sends an empty TCP
//     message.
//  4. The acceptor does the same, after which both sides may write.
//
// A link therefore does not come up on a network that carries TCP but drops RDMA traffic or large
// packets.
//
// # Data path
//
// A member writes to a local copy of the peer's segment. Send posts one RDMA WRITE per slot as a
// single chain, and the last write carries this immediate value:
//
//	bits  0 –  9  number of new slots in the control lane
//	     10 – 19  number of new slots in the append lane
//	     20 – 29  number of new slots in the bulk lane
//	     30       a new row was written
//	     31       wakeup, for example for credit that the peer is waiting for
//
// RDMA does not define the order in which bytes land, but guarantees that all have landed when the
// immediate's completion arrives. The receiver reads only slots that a completion has announced, so
// slots need no checksum. A row has a checksum because it can be overwritten while it is being
// read. Credit is written on its own or at the end of a chain.
//
// The reader polls the completion queues while it spins. Before sleeping, it arms them and polls
// once more. Only immediates and errors wake it.
//
// # Device failure
//
// The device stays open while any session exists. If it fails or is removed, all sessions end.
// Members then try to reopen it once per second.
//
// # Limits
//
// Memory is locked for at most Device.Peers peers, 8 by default. Additional peers are refused and
// retry. Each peer needs twice the segment size (28.5 MiB with the default [Options]), and one work
// request per slot plus a reserve. When the work requests run out, Send returns fabric.ErrNoCredit
// and the latest row is deferred. A link to an unresponsive peer fails after at least Device.Timeout ×
// (1 + Device.Retries). iWARP is not supported, and InfiniBand only in the partition that comes
// first in the port's table.
package verbs
