package simulate

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/timeline"
)

// A LabEvent is a fault, or a line of raft's log that reports a change of role or a vote.
type LabEvent struct {
	// At counts from the start of the timeline, and is negative during the warm-up.
	At time.Duration
	// Fault is set if a fault begins or ends. All following fields are then zero.
	Fault *timeline.Action

	// Member is the number of the member that has logged the line, from 0.
	Member int
	// What is one of the phrases BecameFollower to RejectedVote.
	What string
	// Term is the new term of a member that changes its role, and Candidate names the subject of a vote.
	Term      uint64
	Candidate string
}

// These phrases of raft's log are the values of LabEvent.What.
const (
	BecameFollower     = "became follower"
	BecamePreCandidate = "became pre-candidate"
	BecameCandidate    = "became candidate"
	BecameLeader       = "became leader"
	CastVote           = "cast MsgVote for"
	RejectedVote       = "rejected MsgVote from"
)

// IsVote reports whether a member has cast or rejected a vote.
func (e *LabEvent) IsVote() bool { return e.Candidate != "" }

// Text describes the event. A line of raft's log lacks its member and its log positions, and has the
// candidate's name instead of its ID.
func (e *LabEvent) Text() string {
	switch {
	case e.Fault != nil && e.Fault.End:
		return e.Fault.String() + " ends"
	case e.Fault != nil:
		return e.Fault.String() + " begins"
	case e.IsVote():
		return e.What + " " + e.Candidate
	}
	return fmt.Sprintf("%s at term %d", e.What, e.Term)
}

var (
	roleLine = regexp.MustCompile(`(became \S+) at term (\d+)`)
	voteLine = regexp.MustCompile(`(` + CastVote + `|` + RejectedVote + `) ([0-9a-f]+)`)
)

// A labLog collects the events of a trial. A nil labLog discards them.
type labLog struct {
	events []LabEvent // with the simulator's times
}

// add records an event, and passes it to the trace.
func (l *labLog) add(c *cluster, e LabEvent) {
	if l == nil {
		return
	}

	e.At = c.net.Now()
	l.events = append(l.events, e)
	if e.Fault != nil {
		c.trace("%s", e.Text())
	} else {
		c.trace("%s %s", timeline.MemberName(e.Member), e.Text())
	}
}

// since returns the events with times that count from start.
func (l *labLog) since(start time.Duration) (events []LabEvent) {
	if l == nil {
		return nil
	}
	for _, e := range l.events {
		e.At -= start
		events = append(events, e)
	}
	return events
}

// A memberLogger is a raft.Logger that adds a member's roles and votes to the labLog of its cluster.
type memberLogger struct {
	quiet
	m *member
}

func (l memberLogger) Infof(format string, args ...any) {
	c := l.m.c
	if c.cfg.log == nil || !strings.Contains(format, " at term ") {
		return
	}

	// The patterns admit only digits, so the numbers can be parsed.
	line := fmt.Sprintf(format, args...)
	if parts := roleLine.FindStringSubmatch(line); parts != nil {
		term, _ := strconv.ParseUint(parts[2], 10, 64)
		c.cfg.log.add(c, LabEvent{Member: l.m.rank, What: parts[1], Term: term})
	}
	if parts := voteLine.FindStringSubmatch(line); parts != nil {
		id, _ := strconv.ParseInt(parts[2], 16, 0)
		c.cfg.log.add(c, LabEvent{Member: l.m.rank, What: parts[1], Candidate: timeline.MemberName(int(id) - 1)})
	}
}
