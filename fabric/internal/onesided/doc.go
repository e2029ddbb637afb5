// Package onesided is a fabric port whose members write into each other's memory. It is all that
// fabrics of that kind have in common; what they are made of (shared memory of one host, or RDMA) is a [Medium].
//
// # What is in the memory
//
// A segment is what one member lets one peer write to, for one session. Offsets
// in bytes; s are the slots of a lane, z the size of a slot ([Shape]):
//
//	offset          size       content                                     written by
//	     0          64 × 3     credit: slots taken in, a word of each lane  the peer
//	   192          64         row: version word                            the peer
//	   256          1,088      row: length and checksum, bytes              the peer
//	 4,096          s0 × z     ring of the control lane                     the peer
//	 …              s1 × z     ring of the append lane                      the peer
//	 …              s2 × z     ring of the bulk lane                        the peer
//
// Its owner writes nothing there. A slot (slot.go) has its length first, a valid word with a generation
// last and at a fixed place, stored atomically when all else is written. A
// frame that does not fit one slot takes several, each with a fragment section;
// all of them or none are written. A writer that dies at any point has either
// stored the valid word or not: there is no lock in the memory that it could
// leave taken, and nothing half written is ever looked at.
//
// # Credit and tickets
//
// The slots of a ring are all the credit there is: Send writes into the
// receiver's memory itself, or refuses with fabric.ErrNoCredit; there is no
// queue in between. A receiver copies slots, publishes how many it has taken in
// by one store to the sender's segment, and calls the handler. That count makes
// tickets acked and slots free. The sender looks at it when it runs out of
// credit. Where it waits for a ticket, or now and then for a round-trip time, the slot says so, and the receiver
// rings. When nothing of a lane is taken in for Config.TicketTimeout, the tickets that
// have waited for so long are lost, but their slots stay in use until they are taken
// in, and the frames may still arrive.
//
// # How members meet
//
// Of two members the one with the lower id dials. Both say hello with a proof that they know the session's key, and
// what the other needs to write here. After that the connection carries nothing: it ends when either process
// does, and that is how the other one learns it. Then tickets in flight are lost, what the dead wrote whole is still
// delivered, the link goes down, and the memory is given up. The next meeting gets fresh memory.
//
// # Encryption
//
// If the medium is a [Network], frames and rows are encrypted and credit is authenticated, with keys that are derived from
// [Session].Key and a random value from each hello (seal.go). Shared memory does not leave the host and is not encrypted.
//
// # What a peer can break
//
// What peers write is not trusted: words are loaded once, bytes are copied before they are parsed, lengths,
// indices, generations, sequences and credit are checked. What no member writes
// ends the link with an error that wraps [ErrProtocol].
//
// # Who owns what
//
//   - A caller of Send or Publish writes to the peer's memory under the mutex of
//     that peer (peer.mu), which guards the sending half of a session.
//   - The reader calls the handler. Whoever sets peer.busy owns the receiving
//     half of that peer's session until it clears it. When a call has lasted
//     one to two times Config.StuckAfter another reader takes over the other peers;
//     the stuck one ends when it is through.
//   - The pump runs timers: tickets that time out, rows that wait, readers that
//     are stuck. It never calls the handler.
//   - One goroutine for each connection waits for its end.
//
// A link is released when both halves have let go of the session
// (session.refs). Locks are taken in the order Port.mu, Port.rowMu, peer.mu; none
// is held during a call of the handler.
package onesided
