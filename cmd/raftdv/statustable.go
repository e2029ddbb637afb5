package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// writeStatus writes the endpoints' responses in human-readable form.
func writeStatus(w io.Writer, all []endpointStatus, now time.Time) error {
	for i, e := range all {
		if i > 0 {
			fmt.Fprintln(w)
		}

		switch {
		case e.Sidecar != nil:
			writeSidecar(w, e.Endpoint, e.Sidecar)
		case len(e.Members) == 0:
			fmt.Fprintf(w, "%s: no transport is running: the member is stock etcd, or is starting or stopping\n", e.Endpoint)
		}

		for j := range e.Members {
			if err := writeMember(w, e.Endpoint, &e.Members[j], now); err != nil {
				return err
			}
		}
	}
	return nil
}

func writeMember(w io.Writer, endpoint string, s *status.Member, now time.Time) error {
	names := namesIn(*s)
	fmt.Fprintf(w, "member %s of cluster %s at %s\n", names.Name(s.Member), s.Cluster, endpoint)

	fallback := "allowed"
	if s.RequireFabric {
		fallback = "not allowed"
	}
	fmt.Fprintf(w, "  incarnation %d, up for %v, wire version %d to %d, rafthttp fallback %s\n",
		s.Incarnation, since(now, s.Started), s.WireMin, s.WireMax, fallback)
	fmt.Fprintf(w, "  features supported by all members: %s\n", cmp.Or(strings.Join(s.ClusterFeatures, ", "), "none"))
	for _, f := range s.Fabrics {
		fmt.Fprintf(w, "  fabric %s: %s\n", f.Name, fabricText(f))
	}
	lines := slices.Concat(
		electionText(s, now),
		placementText(s, names),
		orderText(s.Order, now),
		relayText(s.Relays),
		followerText(s),
		rollbackText(s, now),
		dataCheckText(s, now),
		auditText(s.Audit, now),
	)
	for _, line := range lines {
		fmt.Fprintf(w, "  %s\n", names.WithNames(line))
	}

	if len(s.Peers) == 0 {
		fmt.Fprintln(w, "  no peers")
		return nil
	}

	fmt.Fprintln(w)
	if err := writePeers(w, s, names, now); err != nil {
		return err
	}

	for i := range s.Peers {
		for _, note := range peerNotes(s, &s.Peers[i]) {
			fmt.Fprintf(w, "  peer %s: %s\n", names.Name(s.Peers[i].Member), names.WithNames(note))
		}
	}
	return nil
}

func fabricText(f status.Fabric) string {
	if f.Error != "" {
		return "unavailable: " + f.Error
	}

	text := cmp.Or(f.Address, "uses the connections to peer URLs")
	if f.MaxFrame > 0 {
		text += fmt.Sprintf(", frames up to %s", size(f.MaxFrame))
	}
	return text
}

func writePeers(w io.Writer, s *status.Member, names *survey.Assessment, now time.Time) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "  PEER\tROUTE\tACTIVE FOR\tSUSPECT AFTER\tRTT\tQUEUED\t"+
		"SENT\tRECEIVED\tLOST\tNO CREDIT\tRETRANSMITTED\tDISCARDED")

	for i := range s.Peers {
		p := &s.Peers[i]
		sum := sumLinks(p)
		fmt.Fprintf(t, "  %s\t%s\t%s\t%s\t%s\t%s\t%d\t%d\t%d\t%d\t%d\t%d\n",
			names.Name(p.Member), p.Route, activeFor(p, now), suspectAfter(p), routeRTT(p), queued(&sum),
			sum.Sent, sum.Delivered, sum.Lost, sum.NoCredit, sum.retransmitted, sum.refused)
	}
	return t.Flush()
}

// linkSum holds the counters of all links to one peer, added up.
type linkSum struct {
	status.Lane
	retransmitted uint64
	refused       uint64
}

func sumLinks(p *status.Peer) (s linkSum) {
	for _, l := range p.Links {
		s.retransmitted += l.Retransmissions
		s.refused += l.Refused
		for _, lane := range l.Lanes {
			s.Queued += lane.Queued
			s.QueuedBytes += lane.QueuedBytes
			s.Sent += lane.Sent
			s.Delivered += lane.Delivered
			s.Lost += lane.Lost
			s.NoCredit += lane.NoCredit
		}
	}
	return s
}

// electionText returns lines that describe the election mode, the current leader and the last
// election.
func electionText(s *status.Member, now time.Time) (lines []string) {
	e := s.Elections
	if e == nil {
		return nil
	}

	first := "elections " + e.Mode
	if e.Mode != e.ConfiguredMode {
		first += fmt.Sprintf(" (configured as %s: %s)", e.ConfiguredMode, cmp.Or(e.ModeReason, "not yet in effect"))
	}

	// The arbiter learns of the leader from messages, and a single member sends none.
	if len(s.Peers) == 0 {
		return []string{first + "; this is the only member, so it is the leader"}
	}

	switch {
	case e.LeaderOrCandidate == 0:
		first += fmt.Sprintf("; term %d, no known leader", e.Term)
	case e.HasLeader:
		first += fmt.Sprintf("; term %d, leader %s", e.Term, e.LeaderOrCandidate)
	default:
		first += fmt.Sprintf("; term %d, candidate %s", e.Term, e.LeaderOrCandidate)
	}
	if e.Suspected {
		first += " (suspected)"
	}
	lines = append(lines, first)

	if e.LeaderSuspectAfter > 0 {
		lines = append(lines, fmt.Sprintf(
			"failover: this member suspects a leader with pending work after %.0fms of silence", e.LeaderSuspectAfter))
	}
	if c := e.Caution; c != nil {
		remaining := time.Duration(c.Remaining) * time.Millisecond
		lines = append(lines, fmt.Sprintf(
			"failover: the threshold is raised to %.0fms for another %v, because leader %s was unresponsive for %.0fms",
			c.Tolerance, remaining.Round(time.Second), c.Member, c.Pause))
	}
	if x := e.FalseExit; x != nil {
		remaining := time.Duration(x.Remaining) * time.Millisecond
		lines = append(lines, fmt.Sprintf(
			"failover: exits count as silence for another %v, because leader %s refused connections but had not exited",
			remaining.Round(time.Second), x.Member))
	}
	if e.Last != nil {
		lines = append(lines, lastElectionText(e, now))
	}

	if e.AbstainReason != "" && !e.HasLeader {
		why := election.Explain(election.EventAbstained, e.AbstainReason)
		lines = append(lines, "this member would not endorse a candidate now: "+why)
	}
	return lines
}

// placementText returns a line that says why the leader leads, if the member knows.
func placementText(s *status.Member, names *survey.Assessment) []string {
	if reason := names.ExplainPlacement(s.Placement); reason != "" {
		return []string{"placement: " + reason}
	}
	return nil
}

func lastElectionText(e *status.Elections, now time.Time) string {
	l := e.Last
	cause := ms(l.Detection) + " without a known leader"
	if l.Previous != 0 {
		cause = fmt.Sprintf("%s to detect the loss of leader %s", ms(l.Detection), l.Previous)
		if l.Reason != "" {
			cause += " (" + election.Explain(election.EventSuspected, l.Reason) + ")"
		}
	}

	rounds := countOf(uint64(l.Rounds), "round")
	if l.TermRise > 0 {
		rounds += fmt.Sprintf(" (term +%d)", l.TermRise)
	}

	return fmt.Sprintf("last election: %v ago, took %s in %s; %s, %s to elect %s in term %d; %s in total, %s",
		since(now, l.Ended), ms(l.Detection+l.Duration), rounds, cause, ms(l.Duration), l.Leader, l.Term,
		countOf(e.Elections, "election"), countOf(e.FalseSuspicions, "false suspicion"))
}

// joinIDs returns the IDs, separated by commas.
func joinIDs(ids []fabric.MemberID) string {
	var names []string
	for _, id := range ids {
		names = append(names, id.String())
	}
	return strings.Join(names, ", ")
}

// relayText returns a line if the member has ever been a relay.
func relayText(r *status.Relays) []string {
	if r == nil || r.Made == 0 {
		return nil
	}
	return []string{fmt.Sprintf("relaying %d connections for other members, %d since startup", r.Open, r.Made)}
}

// followerText returns a line about early commit and quorum reads, if the member can use them.
func followerText(s *status.Member) []string {
	f := s.Follower
	if f == nil || len(s.Peers) == 0 {
		return nil
	}

	able := 0
	for _, p := range s.Peers {
		if p.ActiveSince != nil && slices.Contains(p.Features, "quorum-reads") {
			able++
		}
	}

	return []string{fmt.Sprintf("early commit and quorum reads with %d of %d peers: "+
		"%d commits learned early, %d from the leader; %d reads confirmed by a quorum, %d by the leader",
		able, len(s.Peers), f.EarlyCommits, f.LeaderCommits, f.QuorumReads, f.LeaderReads)}
}

// rollbackText returns a line for each member whose disk was rolled back.
func rollbackText(s *status.Member, now time.Time) (lines []string) {
	for i := range s.Rollbacks {
		r := &s.Rollbacks[i]
		text := fmt.Sprintf("%v ago: %s", since(now, r.Time), r)
		if r.Count > 1 {
			text += fmt.Sprintf(" (%d disk rollbacks so far)", r.Count)
		}

		switch {
		case r.Recovered:
			text += "; recovered"
		case len(r.WaitsFor) > 0:
			text += fmt.Sprintf("; it %s. %s", r.Waiting(), r.Advice())
		default:
			text += "; not yet recovered: if this persists, check that member's log"
		}
		lines = append(lines, text)
	}
	return lines
}

// countOf returns n followed by the noun, in the plural unless n is 1.
func countOf(n uint64, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

func ms(v float64) string { return fmt.Sprintf("%.1fms", v) }

// suspectAfter formats how long a peer may be silent before it is suspected.
func suspectAfter(p *status.Peer) string {
	switch {
	case p.SuspectAfter == 0:
		return "-"
	case p.Suspected:
		return "suspected"
	}
	return fmt.Sprintf("%.0fms", p.SuspectAfter)
}

func activeFor(p *status.Peer, now time.Time) string {
	if p.ActiveSince == nil {
		return "inactive"
	}
	return since(now, *p.ActiveSince).String()
}

func routeRTT(p *status.Peer) string {
	for _, l := range p.Links {
		if l.Fabric == p.Route && l.RTT > 0 {
			return fmt.Sprintf("%.0fµs", l.RTT)
		}
	}
	return "-"
}

func queued(s *linkSum) string {
	if s.Queued == 0 {
		return "0"
	}
	return fmt.Sprintf("%d (%s)", s.Queued, size(s.QueuedBytes))
}

// peerNotes explains why the connection to a peer is degraded. It returns nil if the connection is
// healthy.
func peerNotes(s *status.Member, p *status.Peer) (notes []string) {
	if p.Paused {
		notes = append(notes, "paused: all messages to and from this peer are dropped")
	}

	// Fabrics are listed in order of preference, so explain only why those that are preferred to
	// the current one are not in use.
	best := slices.IndexFunc(s.Fabrics, func(f status.Fabric) bool { return f.Name == p.Route })
	for i, f := range s.Fabrics {
		if i == best || f.Name == mesh.FabricRelay || f.Name == mesh.FabricBulk {
			break
		}
		notes = append(notes, fmt.Sprintf("%s is not used: %s", f.Name, survey.WhyUnused(f, p)))
	}

	if p.Relay != 0 && p.Route == mesh.FabricRelay {
		notes = append(notes, "messages are relayed through "+p.Relay.String())
	}
	if p.RelayError != "" && !p.Direct {
		notes = append(notes, "no relay is available: "+p.RelayError)
	}

	if p.DialError != "" {
		notes = append(notes, "no control stream to "+strings.Join(p.URLs, ", ")+": "+p.DialError)
	}
	if p.NewConnectionError != "" {
		notes = append(notes, "the check of new connections fails: "+p.NewConnectionError)
	}

	// A route that is no fabric, such as rafthttp, carries no frames.
	if best >= 0 && !p.Authenticated {
		notes = append(notes,
			"handshake incomplete: the receiver of our frames has not yet proven that it owns the peer URL")
	}
	return notes
}

// since returns the time from then to now, rounded for display.
func since(now, then time.Time) time.Duration {
	d := now.Sub(then)
	if d < time.Minute {
		return d.Round(100 * time.Millisecond)
	}
	return d.Round(time.Second)
}

func size(bytes int) string {
	switch {
	case bytes >= 1<<20:
		return fmt.Sprintf("%.1f MiB", float64(bytes)/(1<<20))
	case bytes >= 1<<10:
		return fmt.Sprintf("%.1f KiB", float64(bytes)/(1<<10))
	}
	return fmt.Sprintf("%d B", bytes)
}
