package barrier

import (
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/barrier/frontier"
	"github.com/raftdv/dv/fabric"
)

// A table holds what one party knows about all parties, and makes every decision of the protocol. It
// has no goroutines, clocks or I/O.
//
// The port retransmits each party's latest row until the others have it, also to a restarted process.
// A row counts only for the processes that its sender has heard, which it lists as its audience.
//
// Closing takes three steps. A party takes the next one when it has heard all parties take the last.
//
//  1. In stageClosing, it still accepts new processes, because a peer may restart in the last phase.
//  2. In stageClosed, it stops changing its audience. Once all parties have done so, no row of this run
//     can count for the next run on the same addresses, not even an old row that a fabric has kept.
//     Silence is no substitute, because a paused process would take the next run for a restart.
//  3. In stageDone, its Close has succeeded. It stays only until the others have heard its second step.
//     A party's last row is often lost when it exits, so no result depends on this step.
type table struct {
	self        int               // the local party's rank
	ids         []fabric.MemberID // in ascending order; a party's index is its rank
	fingerprint uint64
	arrivals    frontier.Frontier // by rank; the Time of a mark is a phase
	audience    []nonce           // by rank; includes the local process
	parties     []party           // by rank
}

// A party holds what is known about the current process of one party.
type party struct {
	stage       stage
	unreachable bool  // the link has gone down since the latest row
	refused     error // why the latest row does not count, or nil
}

var (
	errOtherParties = errors.New("lists other parties: give all of them the same IDs")
	errNotAudience  = errors.New("has not heard this process, or is closing an earlier run")
)

// newTable returns the table of one process of the party self, which must be one of the sorted ids.
func newTable(self fabric.MemberID, process nonce, ids []fabric.MemberID) *table {
	t := &table{
		self:        slices.Index(ids, self),
		ids:         ids,
		fingerprint: fingerprint(ids),
		arrivals:    make(frontier.Frontier, len(ids)),
		audience:    make([]nonce, len(ids)),
		parties:     make([]party, len(ids)),
	}
	t.audience[t.self] = process
	return t
}

// arrive records an arrival of the local party.
func (t *table) arrive(phase int64) { t.arrivals.Raise(t.self, fabric.Timestamp{Time: phase}) }

// stage returns the local party's stage.
func (t *table) stage() stage { return t.parties[t.self].stage }

// enter moves the local party to a later stage.
func (t *table) enter(s stage) { t.parties[t.self].stage = s }

// row returns the sections of the row that the local party must publish.
func (t *table) row() []byte {
	a := announcement{
		fingerprint: t.fingerprint,
		sender:      t.audience[t.self],
		phase:       t.arrivals[t.self].Time,
		stage:       t.stage(),
		audience:    t.audience,
	}
	return a.encode()
}

// rankOfPeer returns the rank of a party other than the local one.
func (t *table) rankOfPeer(id fabric.MemberID) (rank int, ok bool) {
	rank, found := slices.BinarySearch(t.ids, id)
	return rank, found && rank != t.self
}

// receive records the latest row of a peer, and reports whether the local row has changed.
func (t *table) receive(from fabric.MemberID, sections []byte) (changed bool) {
	rank, ok := t.rankOfPeer(from)
	if !ok {
		return false
	}

	a, err := t.parse(sections)
	if err != nil {
		t.parties[rank] = party{refused: err}
		return false
	}

	changed = a.sender != t.audience[rank] && t.stage() < stageClosed
	if changed {
		t.audience[rank] = a.sender
	}

	if a.audience[t.self] != t.audience[t.self] {
		t.parties[rank] = party{refused: errNotAudience}
		return changed
	}

	// A restart takes a party back to stageOpen, but does not withdraw its arrivals.
	t.parties[rank] = party{stage: a.stage}
	t.arrivals.Raise(rank, fabric.Timestamp{Time: a.phase})
	return changed
}

// parse decodes a peer's row, and checks that the peer lists the same parties.
func (t *table) parse(sections []byte) (announcement, error) {
	a, err := parseAnnouncement(sections)
	if err != nil {
		return announcement{}, err
	}
	if a.fingerprint != t.fingerprint || len(a.audience) != len(t.ids) {
		return announcement{}, errOtherParties
	}
	return a, nil
}

// link records that the link to a peer has gone up or down.
func (t *table) link(peer fabric.MemberID, up bool) {
	if rank, ok := t.rankOfPeer(peer); ok {
		t.parties[rank].unreachable = !up
	}
}

// passed returns the highest phase at which all parties have arrived.
func (t *table) passed() int64 {
	_, lowest := t.arrivals.Lowest()
	return lowest.Time
}

// A condition reports whether the local party has to wait for the party with the given rank.
type condition func(rank int) bool

// isBehind returns the condition that a party has not arrived at a phase.
func (t *table) isBehind(phase int64) condition {
	return func(rank int) bool { return t.arrivals[rank].Time < phase }
}

// isBefore returns the condition that a party has not reached a stage.
func (t *table) isBefore(s stage) condition {
	return func(rank int) bool { return t.parties[rank].stage < s }
}

// isListening is the condition that a party may still need the local party's row to reach stageDone. A
// party whose link has gone down has probably exited.
func (t *table) isListening(rank int) bool {
	p := &t.parties[rank]
	return p.stage == stageClosed && !p.unreachable
}

// isAbandoned reports whether a party has called Close without arriving at a phase. The result is
// false again once a new process of that party has been heard.
func (t *table) isAbandoned(phase int64) bool {
	for rank, p := range t.parties {
		if p.stage != stageOpen && t.arrivals[rank].Time < phase {
			return true
		}
	}
	return false
}

// missing returns the parties that meet a condition, in ascending order.
func (t *table) missing(awaited condition) (ids []fabric.MemberID) {
	for rank, id := range t.ids {
		if awaited(rank) {
			ids = append(ids, id)
		}
	}
	return ids
}

// describe says what is known about a missing peer. The text follows the peer's name.
func (t *table) describe(id fabric.MemberID) string {
	rank, _ := t.rankOfPeer(id)
	p := &t.parties[rank]
	phase := t.arrivals[rank].Time

	switch {
	case p.refused != nil:
		return p.refused.Error()
	case t.audience[rank] == 0:
		return "has not been heard"
	case p.stage != stageOpen && p.unreachable:
		return fmt.Sprintf("called Close at phase %d and is unreachable", phase)
	case p.stage != stageOpen:
		return fmt.Sprintf("called Close at phase %d", phase)
	case p.unreachable:
		return fmt.Sprintf("was at phase %d and is unreachable", phase)
	}
	return fmt.Sprintf("is at phase %d", phase)
}
