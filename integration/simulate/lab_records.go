package simulate

import (
	"errors"
	"fmt"
	"strings"

	"github.com/dustin/go-humanize/english"
	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/integration/rig/timeline"
)

// An evidence function describes what a fault has done to one victim, or returns the reason why it has done nothing.
// It is called when the fault ends.
type evidence func() (string, error)

// evidenceOf must be called before the fault of a step strikes the member.
func evidenceOf(m *member, s timeline.Step) evidence {
	name := timeline.MemberName(m.rank)
	is := func(text string) evidence { return func() (string, error) { return name + " " + text, nil } }

	switch s.Fault {
	case timeline.Pause:
		return is("was paused")
	case timeline.SlowDisk, timeline.StallDisk:
		before := m.disk.syncs
		return func() (string, error) {
			if m.disk.syncs == before {
				return "", fmt.Errorf("%s: no sync of the member has been delayed: check that writes reach it", name)
			}
			return fmt.Sprintf("%s had %s", name, english.Plural(m.disk.syncs-before, "delayed sync", "")), nil
		}
	case timeline.Campaign:
		if m.node.rn.BasicStatus().RaftState != raft.StateLeader {
			return is("campaigned")
		}
		// A member that campaigns repeatedly is expected to lead at times.
		if s.Every != 0 {
			return is("led already")
		}
		return func() (string, error) { return "", fmt.Errorf("%s: a leader does not campaign", name) }
	case timeline.AlignTimers:
		return is("had aligned timers")
	}
	return is("exited")
}

// openRecord records an injection that is about to begin.
func (f *labFaults) openRecord(in *timeline.Injection) {
	f.recorder.Begin(in, f.t.now(), in.Targets(timeline.MemberName))
	if in.Fault.OnNetwork() {
		f.recorder.Effect(in, in.LinkEffect(timeline.MemberName), nil)
	}
	for _, rank := range in.Members {
		f.evidence[in] = append(f.evidence[in], evidenceOf(f.t.c.members[rank], in.Step))
	}
}

// closeRecord records the effect and the end of an injection. As on real processes, the effect on one victim suffices.
func (f *labFaults) closeRecord(in *timeline.Injection) {
	var observed []string
	var errs []error
	for _, look := range f.evidence[in] {
		if text, err := look(); err != nil {
			errs = append(errs, err)
		} else {
			observed = append(observed, text)
		}
	}
	delete(f.evidence, in)

	if len(observed) > 0 {
		errs = nil
	}
	f.recorder.Effect(in, strings.Join(observed, "; "), errors.Join(errs...))
	f.recorder.End(in, f.t.now(), "", nil)
}

// records returns the records of a timeline that is over. It leaves the remaining faults in force.
func (f *labFaults) records() []timeline.Record {
	for _, in := range f.player.Active() {
		f.closeRecord(in)
	}
	return f.recorder.Records(f.t.Timeline, f.t.c.cfg.Duration)
}
