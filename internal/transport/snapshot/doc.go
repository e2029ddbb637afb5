// Package snapshot transfers snapshots between members. A snapshot consists of a MsgSnap and the
// database that it describes.
//
// [Transfers] manages one member's incoming and outgoing transfers, and reaches other members
// through the [Peer] interface. The caller decides which fabric carries a frame, and whether a
// snapshot is sent as frames or over rafthttp. etcd supplies and saves its databases itself. For the
// libraries, [Open] and [Incoming.Save] connect a transfer to the program's raft.Storage.
//
// # Protocol
//
// The sender opens a transfer, and the receiver responds with a rewind to byte 0. Each response
// grants a window beyond the bytes that the receiver has consumed. The sender fills the window and
// keeps the data until it is consumed. When the database is saved and Raft has accepted the
// message, the receiver sends done, and repeats it if the sender opens the transfer again.
//
// Data is never retransmitted on a timer. A sender that loses a frame or gets no response opens the
// transfer again, and the receiver responds with the offset at which to resume. A receiver that
// detects a gap requests a rewind. A transfer therefore survives lost connections and route
// changes, but not the exit of either process.
//
// # Frames
//
// The sender uses the bulk lane and the receiver uses the control lane. A frame's prefix has this
// little-endian layout:
//
//	offset  size  field
//	     0     1  0x80
//	     1     1  kind
//	     2     2  reserved (zero)
//	     4     4  CRC-32C of the body
//	     8     8  transfer ID, chosen by the sender and distinct across its incarnations
//	    16     8  offset in the database
//	    24     8  total
//	    32     8  raft group, in an open frame; omitted if it is 0
//
// The sender sends these kinds:
//
//	1  open      Starts a transfer or asks where to resume. The body is the MsgSnap in protobuf.
//	             Total is the size of the database, or all ones if there is none. It is one less
//	             than that while the size is unknown, and the sender opens the transfer again when
//	             it has reached the end.
//	2  data      The body is the next Chunk bytes at offset, or the remainder of the database.
//	6  abort     Ends the transfer early. The body is the error message.
//
// The receiver sends these kinds:
//
//	3  progress  All bytes before offset are consumed. Total is the window after offset.
//	4  rewind    Like progress, and the sender must resend from offset.
//	5  done      Ends the transfer. The body is the error message, or empty on success.
//
// # Limits
//
//   - Memory: each end of a transfer holds at most [Config].Window bytes of the database, plus a
//     message of at most [MaxMessage] bytes. A member receives at most 4 snapshots at a time.
//     A raft.Storage that is not a [Streamer] also holds the whole database.
//   - Time: a transfer fails after [Config].Stall without progress, or after a third of that if the
//     receiver never responds. The caller cancels transfers to a process that has exited with
//     [Transfers.CancelSends].
package snapshot
