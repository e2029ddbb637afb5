// Package wire holds the bytes by which members tell each other of raft: messages as the
// frames of a fabric, acks as a section of rows, and why something was refused.
//
// A message is a patch for each destination and a body that equal messages share
// (message.go). Accepts and answers to heartbeats are no messages at all: they are
// state, of which the newest counts (row.go). MsgApps that continue each other become one
// ([Merger]).
//
// Nothing here has a goroutine, a clock or a lock.
package wire

// VersionMin and VersionMax are the versions of the protocol between members that are spoken here.
const (
	VersionMin = 2
	VersionMax = 2
)
