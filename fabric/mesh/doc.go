// Package mesh connects a group of processes with stream ports over TCP or TLS. It is for programs
// that have no peer connections of their own. Each member listens on one address, dials all other
// members, and redials when a connection fails.
//
// # Handshake
//
// The member that dials a connection receives data on it, as package stream describes. The dialer
// first sends a hello, and the listener answers with its own hello or with a refusal. A hello has
// 40 bytes, with integers in little-endian order:
//
//	offset  size  field
//	     0     4  "dVm" followed by the version, 1
//	     4     4  0
//	     8     8  cluster ID
//	    16     8  member ID of the sender
//	    24     8  member ID that the sender expects at the other end
//	    32     8  incarnation of the sender
//
// A refusal has the same first 4 bytes, followed by a nonzero 4-byte length and a text of that
// length that gives the reason.
//
// # Authentication
//
// With TLS, both ends present certificates, and [Config.Verify] checks that a certificate belongs
// to the member named in the hello. Without TLS, frames are sent in plaintext with checksums and
// member IDs are not authenticated, so use that mode only on a trusted network.
package mesh
