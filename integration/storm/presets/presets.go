package presets

import (
	"cmp"
	"embed"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/raftdv/dv/integration/rig/timeline"
)

// None is the name of the preset without steps.
const None = "none"

// These are the defaults of a scenario file.
const (
	defaultMembers   = 3
	defaultHeartbeat = 100 * time.Millisecond
)

//go:embed *.yaml
var files embed.FS

// aliases holds the other names of some presets.
var aliases = map[string][]string{
	"none":                      {"good", "whole", "whole-of-five"},
	"kill-leader":               {"kill"},
	"kill-follower":             {"member-down"},
	"pause-leader":              {"pause", "stop"},
	"short-pause-leader":        {"short-pause"},
	"terminate-leader":          {"terminate"},
	"restart-peer-down":         {"restart"},
	"swap-leader":               {"swap"},
	"swap-follower":             {"stock-voter"},
	"member-leader":             {"member"},
	"disk-stall-leader":         {"disk"},
	"freeze-all":                {"freeze"},
	"freeze-disk-leader":        {"stall"},
	"defragment-follower":       {"defrag", "defragment"},
	"restore-snapshot":          {"restore"},
	"partition-leader":          {"cut", "leader-alone", "partition"},
	"partition-leader-minority": {"minority"},
	"chained":                   {"leader-follower"},
	"simplex-leader":            {"one-way", "one-way-to-leader", "to-leader"},
	"one-way-from-leader":       {"from-leader"},
	"one-way-to-follower":       {"to-follower"},
	"one-way-from-follower":     {"from-follower"},
	"bridge-follower":           {"bridge"},
	"flap-leader":               {"flap"},
	"delay-50ms":                {"distant"},
}

// A Preset is a timeline with a name.
type Preset struct {
	// Name is that of the file, and Claim describes the fault in a sentence.
	Name  string
	Claim string
	// Members is the size of the cluster for which the preset is meant.
	Members int
	// Heartbeat is raft's heartbeat interval, on which a timeline may depend. It is etcd's default at first.
	Heartbeat time.Duration

	steps timeline.Timeline
}

// Timeline returns the preset's steps for a cluster of the given size.
func (p Preset) Timeline(members int) timeline.Timeline {
	steps := slices.Clone(p.steps)
	for i, s := range steps {
		if s.Count < 0 {
			steps[i].Count = members
		}
		if s.For < 0 {
			steps[i].For = p.Heartbeat
		}
	}
	return steps
}

// variables turns the two variables that presets use into negative values, which Timeline replaces.
var variables = strings.NewReplacer("count: $members", "count: -1", "for: $heartbeat", "for: -1s")

var byName = sync.OnceValue(func() map[string]Preset {
	paths, _ := fs.Glob(files, "*.yaml") // The pattern is valid.

	all := map[string]Preset{}
	for _, path := range paths {
		var file struct {
			Name     string
			Claim    string
			Matrix   struct{ Members int }
			Timeline timeline.Timeline
		}
		text, _ := files.ReadFile(path) // The file is embedded.
		if err := yaml.Unmarshal([]byte(variables.Replace(string(text))), &file); err != nil {
			panic(fmt.Sprintf("presets: read %s: %v", path, err))
		}

		for _, name := range append(aliases[file.Name], file.Name) {
			all[name] = Preset{
				Name:      file.Name,
				Claim:     file.Claim,
				Members:   cmp.Or(file.Matrix.Members, defaultMembers),
				Heartbeat: defaultHeartbeat,
				steps:     file.Timeline,
			}
		}
	}
	return all
})

// Names returns the sorted names of all presets, including their aliases.
func Names() []string { return slices.Sorted(maps.Keys(byName())) }

// Lookup returns the preset that has the given name or alias.
func Lookup(name string) (Preset, error) {
	p, ok := byName()[name]
	if !ok {
		return p, fmt.Errorf("the fault %q is unknown: use any of %s", name, strings.Join(Names(), ", "))
	}
	return p, nil
}

// Named is like Lookup for a name that is known to be valid. An unknown one has no steps.
func Named(name string) Preset { return byName()[name] }
