// Package onesided implements a fabric port whose members write directly into each other's memory.
// It holds the logic that packages shm and verbs share. Each of them supplies a [Medium].
//
// # Memory layout
//
// For each session, a member allocates a segment that the peer writes and the member only reads. In
// this table, offsets and sizes are in bytes, sN is the number of slots in lane N, and z is the
// slot size.
//
//	offset  size    content
//	     0  64 × 3  credit: the number of slots consumed, one word per lane
//	   192  64      row: version word
//	   256  1,088   row: length and checksum, then the encoded row
//	 4,096  s0 × z  ring of the control lane
//	     …  s1 × z  ring of the append lane
//	     …  s2 × z  ring of the bulk lane
//
// A slot (see slot.go) ends with a valid word that contains a generation number. The writer stores
// that word atomically, after the rest of the slot. A frame that does not fit in one slot is split
// into fragments, and Send accepts either all of them or none. The memory contains no locks, so a
// writer that crashes at any point cannot block the reader or expose a partially written slot.
//
// # Flow control and tickets
//
// The free slots of a ring are the sender's only credit. Send either writes into the receiver's
// memory or returns fabric.ErrNoCredit, and there is no intermediate queue. The receiver copies
// slots out, publishes the number of slots it has consumed with a single store to the sender's
// segment, and then calls the handler. That count acks tickets and frees slots.
//
// The sender reads the count when it runs out of credit. If the sender is waiting for a ticket or
// sampling the round-trip time, it sets a flag in the slot that asks the receiver to wake it.
// Tickets expire when the receiver consumes nothing from their lane for Config.TicketTimeout. Their
// slots stay occupied until they are consumed, so the frames may still be delivered.
//
// # Handshake
//
// The member with the lower ID dials. Each side sends a hello, which is authenticated with the
// session key and describes its segment. After that the connection carries no data, and serves only
// to detect that the peer's process has exited. When it closes, outstanding tickets are lost,
// completely written frames are still delivered, the link is reported as down, and the memory is
// released. The next session gets new memory.
//
// # Encryption
//
// If the medium is a [Network], frames and rows are encrypted and credit is authenticated. The keys
// are derived from [Session].Key and a random value from each hello (see crypto.go). Shared memory
// does not leave the host and is not encrypted.
//
// # Untrusted input
//
// The port does not trust what a peer writes. It loads each word once, copies bytes before parsing
// them, and validates lengths, indexes, generations, sequence numbers and credit. Invalid data
// closes the link with an error that wraps [ErrProtocol].
//
// # Concurrency
//
//   - Callers of Send and Publish write to the peer's memory while holding peer.mu, which guards
//     the sending half of a session.
//   - The reader goroutine calls the handler. A reader owns the receiving half of a peer's session
//     while it has peer.busy set. If a handler call runs for one to two times Config.StuckAfter, a
//     new reader takes over the other peers, and the old reader exits when the call returns.
//   - The timer loop expires tickets, sends delayed rows and detects blocked readers. It never
//     calls the handler.
//   - One goroutine per connection waits for the connection to close.
//
// A link is released when both halves have dropped their reference to the session (session.refs).
// The lock order is Port.mu, Port.rowMu, peer.mu. No lock is held during a handler call.
package onesided
