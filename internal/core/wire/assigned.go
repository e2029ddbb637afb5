package wire

// This file assigns the numbers by which the protocols that share a port tell their frames apart.
// Package sectionid assigns the sections of rows.

// A marker is the first byte of a frame's prefix. The prefix of an ordinary raft message begins with
// its layout version instead, which is below 0x80. Markers are part of the wire format, and are never
// reused.
const (
	MarkerSnapshot  = 0x80 // a part of a snapshot transfer
	MarkerProposal  = 0x81 // a numbered proposal
	MarkerReturned  = 0x82 // a proposal that is sent back to its proposer
	MarkerAudit     = 0x83 // statements and evidence
	MarkerRequest   = 0x84 // a part of an HTTP request or response
	MarkerMultiraft = 0x85 // the messages of many raft groups
)

// A TicketRange is the set of tickets that belongs to one sender of frames. Only the process that
// assigns a ticket interprets its range, so ranges are not part of the wire format.
type TicketRange uint64

// The ranges fill the tickets up to mesh.MaxTicket, so another one needs a smaller ticketBits.
const (
	NoTicket         TicketRange = iota // the ticket 0, for which only a loss is reported
	SnapshotTickets                     // numbered by transfer
	RequestTickets                      // numbered by frame
	MultiraftTickets                    // numbered by package multiraft
	ProposalTickets                     // numbered by transmission
	OrderTickets                        // numbered by ordered frame
	AppendTickets                       // numbered by the last index of an append
	AuditTickets                        // frames of the audit, which share one ticket

	ticketRanges // the number of ranges
)

const (
	ticketBits = 60
	// MaxTicketNumber is the largest number within a range.
	MaxTicketNumber = 1<<ticketBits - 1
)

// Ticket returns the ticket in r with the given number, which must not exceed MaxTicketNumber.
func (r TicketRange) Ticket(number uint64) uint64 {
	return uint64(r)<<ticketBits | number&MaxTicketNumber
}

// SplitTicket is the inverse of [TicketRange.Ticket].
func SplitTicket(ticket uint64) (r TicketRange, number uint64) {
	return TicketRange(ticket >> ticketBits), ticket & MaxTicketNumber
}
