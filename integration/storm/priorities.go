package storm

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/internal/core/placement"
)

// priorities returns the leader priority of each member of a cell, or nil if the scenario sets none. Stock etcd
// has no priorities, but its cells are checked too.
func (p *parser) priorities(root *yaml.Node, c *Cell, topology *timeline.Topology) []int {
	all := make([]int, topology.Members)
	listed := make([]bool, topology.Members)

	p.readEntries(root, "priorities", c, func(group, value string) error {
		priority, err := strconv.Atoi(canonical(value))
		if err != nil || placement.CheckPriority(group, priority) != nil {
			message := fmt.Sprintf("%q: use an integer from %d to %d", value, placement.MinPriority, placement.MaxPriority)
			return &timeline.KeyError{Key: group, Message: message}
		}

		for name := range strings.SplitSeq(string(topology.Resolve(timeline.Target(group))), "+") {
			member, err := timeline.ParseMember(strings.TrimSpace(name), topology.Members)
			if err != nil {
				return err
			}
			if listed[member] {
				return fmt.Errorf("%s has two priorities: remove one", timeline.MemberName(member))
			}
			listed[member] = true
			all[member] = priority
		}
		return nil
	})

	if transportOf(c.Value("transport")).Stock || !slices.Contains(listed, true) {
		return nil
	}
	return all
}

// describePriorities lists the priorities of the members, like "m1=10 m2=0".
func describePriorities(priorities []int) string {
	var words []string
	for member, priority := range priorities {
		words = append(words, fmt.Sprintf("%s=%d", timeline.MemberName(member), priority))
	}
	return strings.Join(words, " ")
}
