package jepsen

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	// equipment is what a lab can provide to a timeline.
	equipment = ^site.Equipment(0)
	// maxScenarioName bounds the part of a directory's name that describes the scenario, in bytes.
	maxScenarioName = 120
)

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
		nemesis.CheckPlayable(s.Timeline, equipment),
	)
}

func (s *Scenario) needs() site.Equipment {
	needs := nemesis.Needs(s.Timeline)
	if s.RTT > 0 || s.Loss > 0 || len(s.Distances) > 0 {
		needs |= site.EmulatedLinks
	}
	return needs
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

// CheckMachine returns an error if the test needs emulated links, and this user cannot create them.
func (t *Test) CheckMachine() error {
	if !t.needs().Has(site.EmulatedLinks) {
		return nil
	}

	tun, err := os.OpenFile("/dev/net/tun", os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("the scenario needs emulated links: %w: get access to that device, "+
			"or use no rtt, sites, loss, delay or crash", err)
	}
	return tun.Close()
}

// moveToFirstLeader anticipates the transfer of nemesis.Play, so that it does not disturb the clients.
func (l *lab) moveToFirstLeader(ctx context.Context) error {
	if l.test.Scenario == nil {
		return nil
	}

	var clients []*clientv3.Client
	for _, h := range l.Hosts {
		clients = append(clients, h.Client())
	}
	return nemesis.MoveLeader(ctx, clients, l.test.Scenario.FirstLeader)
}

// play plays the scenario's timeline, and lets the cluster recover on links that lose no packets.
func (r *run) play(ctx context.Context) {
	numbers := map[*timeline.Injection]int{}
	play := nemesis.Play{
		Scene:       nemesis.NewScene(r.Site),
		Timeline:    r.test.Scenario.Timeline,
		Duration:    r.test.TimeLimit,
		Seed:        r.test.Seed,
		Report:      func(e nemesis.Event) { r.recordEvent(e, numbers) },
		FirstLeader: r.test.Scenario.FirstLeader,
	}
	_, err := play.Run(ctx)
	r.record(opFinish, "", func(*history.Value) error { return err })

	r.SetLoss(0)
	r.awaitRecovery(ctx, "")
}

// stageOps holds the operations that stand for the stages of an injection.
var stageOps = map[nemesis.Stage]string{nemesis.Beginning: opStart, nemesis.TookEffect: opEffect, nemesis.Ended: opHeal}

// recordEvent adds an event to the history, after any crashes that have preceded it.
func (r *run) recordEvent(e nemesis.Event, numbers map[*timeline.Injection]int) {
	// Look for crashes first, so that a fault which is about to stop a member does not hide one.
	r.recordCrashes()
	r.expectedDown = e.Down
	r.recordStage(e, numbers)
}

// recordStage adds an event to the history. Injections overlap, whereas the operations of a process must
// not. Each stage is therefore an operation without a duration, whose key is the injection's number.
func (r *recorder) recordStage(e nemesis.Event, numbers map[*timeline.Injection]int) {
	name, ok := stageOps[e.Stage]
	if !ok {
		return
	}
	if e.Stage == nemesis.Beginning {
		numbers[e.Injection] = len(numbers) + 1
	}

	value := history.Value{Key: numbers[e.Injection], Fault: e.Injection.Name(), Term: e.Term}
	r.recordValue(name, value, func(v *history.Value) error {
		v.Observed = e.Observed
		return e.Err
	})
}
