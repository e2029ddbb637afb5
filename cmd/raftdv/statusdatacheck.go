package main

import (
	"fmt"
	"time"

	"github.com/raftdv/dv/raftdv/status"
)

// dataCheckText returns a line on the comparison of the members' keys, and one for each finding.
func dataCheckText(s *status.Member, now time.Time) (lines []string) {
	d := s.DataCheck
	if d == nil {
		return nil
	}

	summary := fmt.Sprintf("data check: equal to %d of %d peers", len(d.Equal), len(s.Peers))
	if len(d.Equal) > 0 {
		summary += fmt.Sprintf(" at index %d", d.ComparedIndex)
	}
	if len(d.Unchecked) > 0 {
		summary += "; no digests from " + joinIDs(d.Unchecked)
	}
	summary += "; scrubbed " + countOf(d.ScrubPasses, "time")
	if d.WithheldSnapshots > 0 {
		summary += "; withheld a snapshot " + countOf(d.WithheldSnapshots, "time")
	}
	lines = append(lines, summary)

	for _, fault := range d.Overruled {
		lines = append(lines, fmt.Sprintf("overruled: this member serves clients even if it is %s", fault))
	}
	if len(d.OverruledPeers) > 0 {
		lines = append(lines, "overruled peers, which serve clients even if they are diverged: "+joinIDs(d.OverruledPeers))
	}

	for i := range d.Findings {
		f := &d.Findings[i]
		lines = append(lines, fmt.Sprintf("for %v: %s", since(now, f.Since), f))
	}
	return lines
}
