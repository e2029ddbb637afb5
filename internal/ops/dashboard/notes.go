package dashboard

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/raftdv/status"
)

const (
	// minNoteDuration is the duration below which a problem is not kept in the history. Short ones
	// are normal, because members are not polled at exactly the same time and a starting member
	// needs a moment to connect.
	minNoteDuration = 3 * PollInterval / 2
	// auditRepeatInterval is slightly longer than the interval at which a member repeats its report
	// that a peer is suspected of Byzantine behavior.
	auditRepeatInterval = 90 * time.Second
	// maxFindings bounds the number of problems that are tracked at the same time.
	maxFindings = maxNotes / 2
)

// These are the kinds of problems and events that the page lists. The page's scripts use the same
// names.
const (
	kindMember    = "member"
	kindHealth    = "health"
	kindLink      = "link"
	kindSuspicion = "suspicion" // raised by the failure detector
	kindAudit     = "audit"
	kindRollback  = "rollback"
	kindDataCheck = "data-check"
	kindOrder     = "order"
)

// A note describes a current or past problem or event. Its text contains member IDs, which are
// replaced with names when the view is built.
type note struct {
	key         string // identifies an ongoing problem even if its text changes
	longestText string // becomes Text when the problem ends
	Kind        string `json:"kind"`
	Text        string `json:"text"`
	Critical    bool   `json:"critical"`
	// From and To are Unix times in milliseconds. To is zero while the problem is ongoing, and
	// equals From for an instantaneous event.
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// addInstantNote records an instantaneous event unless it is already recorded.
func (m *model) addInstantNote(kind string, at time.Time, text string) {
	n := note{Kind: kind, Text: text, From: at.UnixMilli(), To: at.UnixMilli()}
	if !slices.ContainsFunc(m.notes, func(o *note) bool { return *o == n }) {
		m.notes = append(m.notes, &n)
		m.trimNotes()
	}
}

// trimNotes drops the oldest finished notes until at most maxNotes remain.
func (m *model) trimNotes() {
	slices.SortStableFunc(m.notes, func(a, b *note) int { return cmp.Compare(a.From, b.From) })

	extra := len(m.notes) - maxNotes
	m.notes = slices.DeleteFunc(m.notes, func(n *note) bool {
		if n.To == 0 {
			return false
		}
		extra--
		return extra >= 0
	})
}

// track starts a note for each new problem, and ends the notes of problems that are no longer found.
func (m *model) track(found []note, now time.Time) {
	found = found[:min(len(found), maxFindings)]

	var kept []*note
	for _, n := range m.notes {
		if n.To != 0 {
			kept = append(kept, n)
			continue
		}

		if i := slices.IndexFunc(found, func(f note) bool { return f.key == n.key }); i >= 0 {
			n.update(&found[i])
			found = slices.Delete(found, i, i+1)
			kept = append(kept, n)
			continue
		}

		n.end(now)
		if n.To-n.From >= minNoteDuration.Milliseconds() {
			kept = append(kept, n)
		}
	}
	m.notes = kept

	// The remaining problems have no note yet.
	for _, f := range found {
		f.From = now.UnixMilli()
		m.notes = append(m.notes, &f)
	}
	m.trimNotes()
}

func (n *note) update(found *note) {
	n.Text = found.Text
	n.Critical = found.Critical
	if len(n.Text) > len(n.longestText) {
		n.longestText = n.Text
	}
}

func (n *note) end(now time.Time) {
	n.To = now.UnixMilli()
	n.Text = cmp.Or(n.longestText, n.Text)
}

// alarms returns the errors in the member's status, except the lack of a leader, which has its own note.
func (r *report) alarms() []string {
	return slices.DeleteFunc(slices.Clone(r.status.GetErrors()), func(e string) bool {
		return e == rpctypes.ErrNoLeader.Error()
	})
}

// findings returns the current problems.
func (m *model) findings() (all []note) {
	add := func(kind, key string, critical bool, text string) {
		all = append(all, note{key: kind + " " + key, Kind: kind, Critical: critical, Text: clip(text, maxText)})
	}

	if m.leader == "" && m.term > 0 {
		add(kindMember, "leader", true, "No leader: writes are blocked")
	}
	if m.assessment != nil && m.assessment.Partial {
		add(kindMember, "partial", false, "Only members that are cut off respond, and the others may still work")
	}

	var alarms []string
	for _, x := range m.members {
		switch cause := string(m.causeOf(x)); {
		case x.role == roleAdded:
			add(kindMember, x.id+" added", false, x.id+" has not started yet")
		case cause != "":
			add(kindHealth, x.id+" "+cause, false, x.id+": "+cause)
		case x.role == roleDown:
			add(kindMember, x.id, false, x.id+" is down")
		case x.report == nil:
			add(kindMember, x.id+" silent", false, x.id+" does not respond to the dashboard")
		case x.role == roleLeaderless && m.leader != "":
			add(kindMember, x.id+" leaderless", false, x.id+" does not follow the leader")
		}

		// All members report the same alarms.
		if x.report != nil && len(alarms) == 0 {
			alarms = x.report.alarms()
			if len(alarms) > 0 {
				add(kindMember, "alarm", true, "Alarm: "+strings.Join(alarms, "; "))
			}
		}

		if by := m.suspectedBy(x); len(by) > 0 {
			add(kindSuspicion, x.id, false, x.id+" is suspected by "+strings.Join(by, ", "))
		}
	}

	// An isolated member gets one note, instead of one for each of its links.
	var connected []*member
	for _, x := range m.members {
		switch {
		case m.causeOf(x) == status.CutOff:
			// The note of its cause says so already.
		case m.isolated(x):
			add(kindLink, x.id, false, x.id+" is cut off from all other members")
		default:
			connected = append(connected, x)
		}
	}

	for i, a := range connected {
		for _, b := range connected[i+1:] {
			if text := describeLinkProblem(m.link(a, b), m.link(b, a)); text != "" {
				add(kindLink, a.id+" "+b.id, false, text)
			}
		}
	}
	return append(all, m.orderFindings()...)
}

// isolated reports whether at least two other members are running and x receives messages from none
// of them.
func (m *model) isolated(x *member) bool {
	cut := 0
	for _, other := range m.members {
		state := m.link(x, other).State
		if other == x || state == linkAbsent {
			continue
		}
		if state != linkCut {
			return false
		}
		cut++
	}
	return cut > 1
}

func (m *model) suspectedBy(x *member) (ids []string) {
	for _, other := range m.members {
		if p := other.peer(x); p != nil && p.Suspected {
			ids = append(ids, other.id)
		}
	}
	return ids
}

// describeLinkProblem describes what is wrong with the two directions of a link. It returns "" if
// both work.
func describeLinkProblem(there, back link) string {
	// Put the worse direction first.
	thereWorks := there.State != linkCut && there.State != linkRelay
	if thereWorks || back.State == linkCut {
		there, back = back, there
	}

	switch {
	case there.State == linkCut && back.State == linkCut:
		return fmt.Sprintf("%s and %s are cut off from each other", back.From, back.To)
	case there.State == linkCut:
		return fmt.Sprintf("%s receives nothing from %s", there.From, there.To)
	case there.State == linkRelay:
		return fmt.Sprintf("%s reaches %s through %s", there.From, there.To, cmp.Or(there.Via, "a relay"))
	}
	return ""
}

// reportedNotes returns the Byzantine behavior, disk rollbacks, wrong data and digest mismatches that
// members report about each other.
// Each note names its reporters, because a reporter may itself be Byzantine.
func (m *model) reportedNotes(now time.Time) (all []note) {
	by := map[string][]string{}
	add := func(x *member, n note, ongoing bool) {
		n.Text = clip(n.Text, maxText)
		if !ongoing {
			n.To = n.From
		}

		// Reporters share a note only if they agree on whether the problem persists.
		n.key = fmt.Sprint(n.key, ongoing)
		if by[n.key] == nil && len(all) < maxNotes {
			all = append(all, n)
		}
		by[n.key] = append(by[n.key], x.id)
	}

	for _, x := range m.members {
		if x.report == nil || x.report.state == nil {
			continue
		}

		for _, d := range x.report.state.Rollbacks {
			text := "Disk rollback: " + d.String() + "; "
			if d.Recovered {
				text += "recovered"
			} else {
				text += "not yet recovered"
			}
			n := note{key: "disk " + d.Member.String(), Kind: kindRollback, Text: text, From: d.Time.UnixMilli()}
			add(x, n, !d.Recovered)
		}

		for _, f := range cmp.Or(x.report.state.DataCheck, &status.DataCheck{}).Findings {
			n := note{
				key:      string(f.Fault) + " " + f.Member.String(),
				Kind:     kindDataCheck,
				Text:     f.String(),
				Critical: true,
				From:     f.Since.UnixMilli(),
			}
			add(x, n, true)
		}

		for _, n := range x.mismatchNotes() {
			add(x, n, true)
		}

		for _, r := range cmp.Or(x.report.state.Audit, &status.Audit{}).Reports {
			critical := r.Verdict == status.VerdictExposed
			recent := now.Sub(r.Time) < auditRepeatInterval
			n := note{
				key:      fmt.Sprint(r.Verdict, " ", r.Member, r.Involved),
				Kind:     kindAudit,
				Text:     r.String(),
				Critical: critical,
				From:     r.Time.UnixMilli(),
			}

			// Evidence stands, whereas a suspicion lapses unless it is repeated.
			add(x, n, critical || recent)
		}
	}

	for i := range all {
		all[i].Text = "According to " + strings.Join(slices.Compact(by[all[i].key]), ", ") + ": " + all[i].Text
	}
	return all
}

// idPattern matches a member ID. It also matches a preceding "member remove", so that the ID in
// that etcdctl command is not replaced with a name.
var idPattern = regexp.MustCompile(`(member remove |member )?\b[0-9a-f]{10,16}\b`)

func shortID(id string) string { return id[:min(len(id), 8)] }

// withNames replaces the member IDs in text with names.
func (m *model) withNames(text string) string {
	return idPattern.ReplaceAllStringFunc(text, func(s string) string {
		if x := m.member(strings.TrimPrefix(s, "member ")); x != nil {
			return x.name
		}
		return s
	})
}

// keepName replaces the ID of a removed member with its name throughout the history, because
// withNames can no longer resolve it.
func (m *model) keepName(x *member) {
	rename := func(texts ...*string) {
		for _, t := range texts {
			*t = strings.ReplaceAll(*t, x.id, x.name)
		}
	}

	rename(&m.lastLeader)
	for _, n := range m.notes {
		rename(&n.Text, &n.longestText)
	}
	for _, a := range m.elections {
		a.eachText(func(t *string) { rename(t) })
	}
}

func (a *Election) eachText(do func(*string)) {
	do(&a.Leader)
	do(&a.Previous)
	do(&a.Reporter)
	for i := range a.Steps {
		do(&a.Steps[i].Text)
	}
}
