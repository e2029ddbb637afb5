package jepsen

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// maxScenarioName bounds the part of a directory's name that describes the scenario, in bytes.
const maxScenarioName = 120

// A Scenario is one cell of a scenario file. Together with its Test, it holds all that a replay needs.
type Scenario struct {
	Name string `json:"name"`
	File string `json:"file"`
	// Cell holds the cell's values in the dimensions that the file sweeps, each as dimension=value.
	Cell []string `json:"cell"`
	// Flags holds the flags that the cell's settings stand for.
	Flags Flags `json:"flags"`
	// RTT and the probability Loss apply to every link.
	RTT  time.Duration `json:"rtt"`
	Loss float64       `json:"loss"`
	// Distances replaces RTT on the links between sites.
	Distances timeline.Distances `json:"distances,omitempty"`
	// FirstLeader, if not empty, names the member that leads when the timeline starts.
	FirstLeader string `json:"first_leader,omitempty"`
	// WarmUp is how long the cluster is idle before the clients and the timeline start.
	WarmUp   time.Duration     `json:"warm_up"`
	Timeline timeline.Timeline `json:"timeline"`
}

func (s *Scenario) validate(t *Test) error {
	switch {
	case t.Members < minMembers || t.Members > maxMembers:
		return fmt.Errorf("a cluster of %d members cannot be tested: use %d to %d", t.Members, minMembers, maxMembers)
	case len(t.Nemeses) > 0:
		return errors.New("the test has both a scenario and nemeses: remove one")
	case s.RTT < 0 || s.Loss < 0 || s.Loss >= 1:
		return errors.New("the links are invalid: use an rtt of 0 or more, and a loss from 0 to below 1")
	}

	return errors.Join(
		s.Distances.Validate(t.Members),
		timeline.CheckFirstLeader(s.FirstLeader, t.Members),
		s.Timeline.Validate(t.Members, t.TimeLimit),
		nemesis.CheckPlayable(s.Timeline),
	)
}

var unsafeInName = regexp.MustCompile(`[^\w.=,+-]+`)

// dirName returns a part of a directory's name that differs from cell to cell.
func (s *Scenario) dirName() string {
	exact := strings.Join(append([]string{s.Name}, s.Cell...), "_")
	name := unsafeInName.ReplaceAllString(exact, "-")
	if name == exact && len(name) <= maxScenarioName {
		return name
	}
	return fmt.Sprintf("%.*s-%.4x", maxScenarioName, name, sha256.Sum256([]byte(exact)))
}

// CheckMachine returns an error that names what the test needs and this user lacks.
func (t *Test) CheckMachine() error {
	for _, step := range t.steps() {
		if nemesis.NeedsRoot(step.Fault) && os.Geteuid() != 0 {
			return fmt.Errorf("the fault %s needs root: run as root, or omit it", step.Fault)
		}
	}
	if !t.needs().Has(site.EmulatedLinks) {
		return nil
	}

	tun, err := os.OpenFile("/dev/net/tun", os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("the test needs emulated links: %w: get access to that device, "+
			"or use no rtt, sites, loss or crash, and no fault that impairs links", err)
	}
	return tun.Close()
}
