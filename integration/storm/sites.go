package storm

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/raftdv/dv/integration/rig/timeline"
)

// These constants bound the round-trip time between two members.
const (
	minRTT = time.Microsecond
	maxRTT = 2 * time.Second
)

// topology returns the sites and the distances of a cell. It returns nil if the sites are invalid.
func (p *parser) topology(root *yaml.Node, c *Cell) *timeline.Topology {
	topology := &timeline.Topology{Members: c.int("members")}

	sitesAreValid := p.readEntries(root, "sites", c, topology.AddSite)
	if !sitesAreValid {
		return nil
	}

	distancesAreValid := p.readEntries(root, "distances", c, func(between, value string) error {
		rtt, err := time.ParseDuration(value)
		if err != nil || rtt < minRTT || rtt > maxRTT {
			message := fmt.Sprintf("%q: use a round-trip time from %v to %v, like 40ms", value, minRTT, maxRTT)
			return &timeline.KeyError{Key: between, Message: message}
		}
		return topology.AddDistance(timeline.Target(between), rtt)
	})
	if distancesAreValid {
		key, _ := entry(root, "sites")
		p.report(key, "sites", topology.CheckComplete())
	}
	return topology
}

// readEntries calls add for each entry of the named mapping, with the cell's values in the place of
// variables. It reports whether all entries are valid. For an invalid value, add returns a *timeline.KeyError.
func (p *parser) readEntries(root *yaml.Node, name string, c *Cell, add func(key, value string) error) bool {
	_, mapping := entry(root, name)

	valid := true
	for key := range keysOf(mapping) {
		r := cellReader{cell: c, mapping: mapping}
		value := r.text(key.Value)
		if r.err != nil {
			p.reportKeys(mapping, c, name, r.err)
			valid = false
			continue
		}

		err := add(key.Value, value)
		if _, inValue := errors.AsType[*timeline.KeyError](err); inValue {
			p.reportKeys(mapping, c, join(name, key.Value), err)
		} else {
			p.report(key, join(name, key.Value), err)
		}
		valid = valid && err == nil
	}
	return valid
}

// keysOf iterates over the keys of a mapping, which may be nil.
func keysOf(mapping *yaml.Node) iter.Seq[*yaml.Node] {
	return func(yield func(*yaml.Node) bool) {
		for i := 0; mapping != nil && i < len(mapping.Content); i += 2 {
			if !yield(mapping.Content[i]) {
				return
			}
		}
	}
}

// firstLeader returns the name of a cell's first leader, or "" if the scenario has none.
func (p *parser) firstLeader(root *yaml.Node, c *Cell) string {
	const key = "first_leader"
	_, value := entry(root, key)
	if value == nil {
		return ""
	}

	r := cellReader{cell: c, mapping: root}
	name := r.text(key)
	if r.err != nil {
		p.report(value, "", r.err)
		return ""
	}

	_, err := timeline.ParseMember(name, c.int("members"))
	p.report(p.source(value, c), key, err)
	return name
}

// checkDelays refuses a timeline that imitates distance with the fault delay as the background of a later
// fault, whose measurements would be wrong.
func checkDelays(steps timeline.Timeline) error {
	hasLaterFault := slices.ContainsFunc(steps, func(s timeline.Step) bool { return s.At > 0 })
	imitation := slices.IndexFunc(steps, func(s timeline.Step) bool {
		isPermanent := s.At == 0 && s.For == 0
		return s.Fault == timeline.Delay && isPermanent && s.Target.IsFixed()
	})
	if !hasLaterFault || imitation < 0 {
		return nil
	}

	return fmt.Errorf("the step %q lasts for the whole timeline, so time_to_leader would count from it and "+
		"not from the later fault: describe distance with the keys sites and distances "+
		"(docs/research/scenarios.md#sites), or give the step a duration with the key for", steps[imitation].Name())
}
