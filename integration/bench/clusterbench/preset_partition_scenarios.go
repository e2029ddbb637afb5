package clusterbench

import (
	"fmt"
	"slices"

	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/storm/presets"
)

// A PartitionScenario is a preset and the size of the cluster that it strikes.
type PartitionScenario struct {
	Name    string
	Members int
}

func (s PartitionScenario) String() string { return s.Name }

// What describes the links that are cut.
func (s PartitionScenario) What() string { return presets.Named(s.Name).Claim }

func (s PartitionScenario) steps() timeline.Timeline {
	return presets.Named(s.Name).Timeline(s.Members)
}

// PartitionScenarios returns the default scenarios in the order in which they are reported.
func PartitionScenarios() []PartitionScenario {
	return []PartitionScenario{
		{Name: "whole", Members: 3},
		{Name: "leader-follower", Members: 3},
		{Name: "followers", Members: 3},
		{Name: "to-follower", Members: 3},
		{Name: "from-follower", Members: 3},
		{Name: "flapping", Members: 3},
		{Name: "chain-of-four", Members: 4},
		{Name: "whole-of-five", Members: 5},
		{Name: "quorum-loss", Members: 5},
		{Name: "lagging-hub", Members: 5},
		{Name: "rotating-hub-2s", Members: 5},
		{Name: "bridge", Members: 5},
		{Name: "leader-alone", Members: 5},
		{Name: "minority", Members: 5},
	}
}

// selectScenarios returns the rows with the given names, or all if there are none. Any other preset gets the row
// that other returns.
func selectScenarios[S fmt.Stringer](rows []S, names []string, other func(string, presets.Preset) S) ([]S, configErrors) {
	if len(names) == 0 {
		return rows, nil
	}

	var picked []S
	var errs configErrors
	for _, name := range names {
		if i := slices.IndexFunc(rows, func(s S) bool { return s.String() == name }); i >= 0 {
			picked = append(picked, rows[i])
			continue
		}

		preset, err := presets.Lookup(name)
		errs.add(err != nil, "%w", err)
		errs.playable(name, preset.Members)
		picked = append(picked, other(name, preset))
	}
	return picked, errs
}

func (c PartitionConfig) scenarios() ([]PartitionScenario, configErrors) {
	return selectScenarios(PartitionScenarios(), c.Scenarios, func(name string, p presets.Preset) PartitionScenario {
		return PartitionScenario{Name: name, Members: p.Members}
	})
}
