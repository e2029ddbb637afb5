package jepsen

import (
	"fmt"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// maxPositions is the number of positions whose entries are kept for comparison. It is several times
	// what a member keeps, and so exceeds how far one reader can be behind another.
	maxPositions = 1 << 17
	// maxDifferences is the number of differences that are recorded.
	maxDifferences = 100
)

// An orderRecord is what the members have reported about ordered delivery during a test. Traces are
// too large to store, so they are compared as they arrive.
type orderRecord struct {
	// Compared counts the positions of messages that at least two members have reported.
	Compared int `json:"compared"`
	// Differences describes the first positions at which two reports differ.
	Differences []string `json:"differences"`
	// Processes holds the last known state of each process, by the member's name and incarnation.
	Processes map[string]*status.Order `json:"processes"`
}

// An orderObserver builds an orderRecord. It is safe for concurrent use.
type orderObserver struct {
	mu     sync.Mutex // guards all fields
	record orderRecord
	first  map[position]*firstReport
	oldest []position // the keys of first, in the order of their arrival
}

// A position identifies a place in the order.
type position struct {
	origin uint64
	view   uint64
	index  uint64
}

// A firstReport is the entry with which all later ones for its position are compared.
type firstReport struct {
	member   string
	entry    status.TraceEntry
	compared bool // another member has reported the position
	differed bool
}

func newOrderObserver() *orderObserver {
	return &orderObserver{
		record: orderRecord{Processes: map[string]*status.Order{}},
		first:  map[position]*firstReport{},
	}
}

// addEntry compares an entry of a member's trace with the first report of its position (invariant O6).
// A member may report a position repeatedly.
func (o *orderObserver) addEntry(member string, e status.TraceEntry) {
	if e.Kind == status.TraceLeft || e.Kind == status.TraceMissed {
		return
	}

	// These fields are local to the member.
	e.Number = 0
	e.Time = time.Time{}
	e.Withheld = false

	o.mu.Lock()
	defer o.mu.Unlock()

	at := position{origin: e.Origin, view: e.View, index: e.Position}
	first := o.first[at]
	if first == nil {
		o.remember(at, &firstReport{member: member, entry: e})
		return
	}

	if e.Kind == status.TraceMessage && member != first.member && !first.compared {
		first.compared = true
		o.record.Compared++
	}

	if first.differed || len(o.record.Differences) == maxDifferences || reflect.DeepEqual(e, first.entry) {
		return
	}
	first.differed = true
	o.record.Differences = append(o.record.Differences, fmt.Sprintf("at position %d.%d, %s has %+v, but %s has %+v",
		e.View, e.Position, first.member, first.entry, member, e))
}

func (o *orderObserver) remember(at position, r *firstReport) {
	o.first[at] = r
	o.oldest = append(o.oldest, at)
	if len(o.oldest) > maxPositions {
		delete(o.first, o.oldest[0])
		o.oldest = o.oldest[1:]
	}
}

// addState records a member's state. It replaces the previous state of the same process.
func (o *orderObserver) addState(member string, s *status.Member) {
	if s.Order == nil {
		return
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	process := fmt.Sprintf("%s (incarnation %d)", member, s.Incarnation)

	// A member may forget the mismatch of a peer that has been removed.
	order := *s.Order
	if previous := o.record.Processes[process]; previous != nil && len(order.Mismatches) == 0 {
		order.Mismatches = previous.Mismatches
	}
	o.record.Processes[process] = &order
}

// checkOrder checks the orderRecord in the test directory dir.
func checkOrder(dir string) workload.Result {
	var record orderRecord
	if err := ReadJSON(filepath.Join(dir, orderFile), &record); err != nil {
		c := workload.Result{Checker: "order"}
		c.MarkUnknown("the order was not recorded: %v", err)
		return c
	}
	return record.check()
}

// check verifies that the members' traces and digests were compared and are equal. It only reports
// bypassing and holds, because faults such as a paused process cause both.
func (r *orderRecord) check() workload.Result {
	c := workload.Result{Checker: "order"}
	for _, difference := range r.Differences {
		c.AddAnomaly("traces-differ", nil, "%s", difference)
	}

	var comparisons, episodes uint64
	var longestHold float64
	for _, process := range slices.Sorted(maps.Keys(r.Processes)) {
		o := r.Processes[process]
		comparisons += o.Comparisons
		episodes += o.BypassEpisodes
		longestHold = max(longestHold, o.LongestHold)
		for i := range o.Mismatches {
			c.AddAnomaly("digests-differ", nil, "%s reports: %s", process, &o.Mismatches[i])
		}
	}

	if r.Compared == 0 {
		c.AddAnomaly("traces-not-compared", nil, "no message was found in the traces of two members")
	}
	if comparisons == 0 {
		c.AddAnomaly("digests-not-compared", nil, "no member has compared its digest with a peer's")
	}

	c.Note = fmt.Sprintf("%d positions and %d digests compared, %d episodes of bypassing, longest hold %.0f ms",
		r.Compared, comparisons, episodes, longestHold)
	return c
}
