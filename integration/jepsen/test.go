package jepsen

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/internal/dev/fingerprint"
)

// The values of Test.Transport.
const (
	DV    = "dv"
	Stock = "stock"
)

// The limits that Test.Validate enforces.
const (
	minMembers, maxMembers = 3, 9
	maxConcurrency         = 1000
	minRate                = 1
	maxTimeLimit           = 24 * time.Hour
	minInterval            = 100 * time.Millisecond
)

// A Test describes one run on one cluster. Durations are encoded in JSON as nanoseconds.
type Test struct {
	// Transport is DV or Stock, or existing.Mixed for an existing cluster.
	Transport string `json:"transport"`
	workload.Config
	Nemeses []string `json:"nemeses"`
	// TimeLimit is how long the clients run. They run longer if the faults take longer than
	// planned.
	TimeLimit time.Duration `json:"time_limit"`
	// Interval is the mean duration of a fault, and also the mean time between two faults.
	Interval time.Duration `json:"nemesis_interval"`
	// Flags holds the user's flags for the members. Only those that run etcd-dv get the --dv-* flags.
	Flags Flags `json:"flags,omitempty"`
	// Priorities holds the leader priority of the member on each host, from the first on. The default is 0. A member
	// that replaces another inherits its priority, and stock etcd ignores it.
	Priorities []int `json:"priorities,omitempty"`
	// ComparedWith holds flags that no member gets. A test of stock etcd uses the clients and the
	// certificates that they require, so that it is comparable with the test of etcd-dv.
	ComparedWith Flags `json:"compared_with,omitempty"`
	// Availability enables authentication, and runs additional clients during each fault that count
	// failed requests and lost lease sessions.
	Availability bool `json:"availability,omitempty"`
	// Schedule is computed by Plan from the other fields. It does not depend on Transport.
	Schedule []Fault `json:"schedule"`
	// Scenario, if not nil, takes the place of Nemeses, Interval and Schedule.
	Scenario *Scenario `json:"scenario,omitempty"`
	// So does Pair.
	Pair *Pair `json:"pair,omitempty"`
	// Existing, if not nil, is the cluster to test. There are then neither flags nor binaries.
	Existing *Existing `json:"existing,omitempty"`
	// Binaries maps each transport that Transports returns to its server binary.
	Binaries map[string]Binary `json:"binaries"`
	// Lab is the fingerprint of the program that runs the clients, the faults and the checkers.
	Lab string `json:"lab,omitempty"`
}

// A Binary identifies an etcd or etcd-dv executable.
type Binary struct {
	Path   string `json:"path"`
	SHA256 string `json:"sha256"`
}

// NewBinary computes the checksum of the executable at an absolute path.
func NewBinary(path string) (Binary, error) {
	sum, err := fingerprint.Files(path)
	return Binary{Path: path, SHA256: sum}, err
}

// CheckBinaries returns an error if a server's binary is no longer the one that the test names.
func (t *Test) CheckBinaries() error {
	for _, transport := range t.Transports() {
		was := t.Binaries[transport]
		if now, err := NewBinary(was.Path); err != nil || now != was {
			return fmt.Errorf("%s has changed during the test, so the results belong to no one build: run it again", was.Path)
		}
	}
	return nil
}

// Transports returns the transports whose binaries the test runs. The swap nemesis needs both,
// because it restarts members with the other binary.
func (t *Test) Transports() []string {
	if t.Existing != nil {
		return nil
	}
	if t.swaps() {
		return []string{DV, Stock}
	}
	return []string{t.Transport}
}

// swaps reports whether members change their server. In the baseline of a pair, stock etcd replaces itself.
func (t *Test) swaps() bool {
	return t.steps().Has(timeline.Swap) && (t.Pair == nil || t.Transport == DV)
}

// Validate returns an error that lists every invalid setting by the name of its flag.
func (t *Test) Validate() error {
	var errs []error
	add := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	among := func(flag string, all []string, names ...string) {
		for i, name := range names {
			add(!slices.Contains(all, name), "--%s=%s is unknown: valid values are %s", flag, name, strings.Join(all, ", "))
			add(slices.Contains(names[:i], name), "--%s=%s: specify each value only once", flag, name)
		}
	}
	if t.Existing == nil {
		among("transport", []string{DV, Stock}, t.Transport)
	}
	among("workload", workload.Names(), t.Workloads...)
	among("nemesis", t.Nemeses, t.Nemeses...)
	for _, name := range t.Nemeses {
		errs = append(errs, t.validateNemesis(name))
	}
	add(len(t.Nemeses) > 0 && t.needs().Has(site.FreezableDisks) && t.steps().Has(timeline.FullDisk),
		"a frozen and a full disk need different disks: remove one from --nemesis")
	add(len(t.Workloads) == 0, "--workload: specify one or more of %s", strings.Join(workload.Names(), ", "))
	add(t.Concurrency < 1 || t.Concurrency > maxConcurrency, "invalid --concurrency of %d clients: use 1 to %d",
		t.Concurrency, maxConcurrency)
	add(!(t.Rate >= minRate), "invalid --rate=%v: use %d or more operations per second", t.Rate, minRate)
	add(t.OpsPerKey < 1, "invalid --ops-per-key=%d: use 1 or more", t.OpsPerKey)
	add(t.TimeLimit <= 0 || t.TimeLimit > maxTimeLimit,
		"invalid --time-limit=%v: use more than 0 and at most %v seconds", t.TimeLimit.Seconds(),
		maxTimeLimit.Seconds())
	switch {
	case t.Existing != nil:
		errs = append(errs, t.Existing.validate(t))
	case t.Pair != nil:
		errs = append(errs, t.Pair.validate(t))
	case t.Scenario != nil:
		errs = append(errs, t.Scenario.validate(t))
	default:
		add(t.Members < minMembers || t.Members > maxMembers,
			"invalid --members=%d: use %d to %d", t.Members, minMembers, maxMembers)
		errs = append(errs, t.validateInterval())
	}
	add(t.Availability && len(t.Nemeses) == 0, "--availability and --assert measure the effect of faults: specify a --nemesis")
	errs = append(errs, t.validateFlags(), t.validatePriorities())
	for _, f := range t.Schedule {
		add(!f.validFor(t), "the schedule contains the fault %q, which is invalid for this test", f.Name())
	}
	return errors.Join(errs...)
}

func (t *Test) validateInterval() error {
	if t.Interval < minInterval || t.Interval > maxTimeLimit {
		return fmt.Errorf("invalid --nemesis-interval=%v: use %v to %v seconds",
			t.Interval.Seconds(), minInterval.Seconds(), maxTimeLimit.Seconds())
	}
	return nil
}

// Name returns the name of the test's directory in a store, such as dv-3_all_partition-kill.
func (t *Test) Name() string {
	some := func(names, all []string) string {
		switch {
		case len(names) == 0:
			return "none"
		case slices.Equal(slices.Sorted(slices.Values(names)), slices.Sorted(slices.Values(all))):
			return "all"
		}
		return strings.Join(names, "-")
	}

	faults := some(t.Nemeses, Nemeses())
	if t.Scenario != nil {
		faults = t.Scenario.dirName()
	}
	if t.Pair != nil {
		faults = t.Pair.Condition + "+" + t.Pair.Event
	}
	if t.Existing != nil {
		faults = "existing-" + faults
	}
	return fmt.Sprintf("%s-%d_%s_%s", t.Transport, t.Members, some(t.Workloads, workload.Names()), faults)
}

// Heading distinguishes the test from the others that one command runs with the same seed.
func (t *Test) Heading() string {
	if t.Scenario != nil && len(t.Scenario.Cell) > 0 && t.Existing == nil {
		return strings.Join(t.Scenario.Cell, " ")
	}
	return fmt.Sprintf("%s, %d members", t.Transport, t.Members)
}

// clusterArgs returns the arguments that select the cluster and its faults.
func (t *Test) clusterArgs() string {
	if t.Existing != nil {
		return t.Existing.args() + " " + t.faultArgs()
	}
	if t.Scenario != nil {
		return t.faultArgs()
	}

	transports := t.Transport
	if len(t.ComparedWith) > 0 {
		transports = DV + "," + Stock
	}
	return fmt.Sprintf("--transport %s --members %d %s", transports, t.Members, t.faultArgs())
}

// faultArgs returns the arguments that select the faults and the duration.
func (t *Test) faultArgs() string {
	if s := t.Scenario; s != nil {
		where := slices.Clone(s.Cell)
		if len(t.ComparedWith) > 0 {
			where = slices.DeleteFunc(where, func(v string) bool { return strings.HasPrefix(v, "transport=") })
		}

		args := "--scenario " + shellQuote(s.File)
		if text := strings.Join(where, " and "); text != "" {
			args += " --where " + shellQuote(text)
		}
		return args
	}

	nemeses := cmp.Or(strings.Join(t.Nemeses, ","), "none")
	return fmt.Sprintf("--nemesis %s --time-limit %v --nemesis-interval %v",
		nemeses, t.TimeLimit.Seconds(), t.Interval.Seconds())
}

// Command returns a command line that runs the same test again. If ComparedWith is set, the command
// also runs the test of etcd-dv.
func (t *Test) Command() string {
	if p := t.Pair; p != nil {
		const format = "raftdv-lab jepsen pairs --conditions=%s --events=%s --members=%d"
		return fmt.Sprintf(format, p.Condition, p.Event, t.Members) + t.Flags.With(t.ComparedWith).Suffix()
	}

	command := fmt.Sprintf("raftdv-lab jepsen %s --workload %s --rate %v --concurrency %d --ops-per-key %d --seed %d",
		t.clusterArgs(), strings.Join(t.Workloads, ","), t.Rate, t.Concurrency, t.OpsPerKey, t.Seed)
	if t.Serializable {
		command += " --serializable"
	}
	if len(t.Priorities) > 0 && t.Scenario == nil {
		command += " --priorities=" + t.formatPriorities()
	}
	if t.Availability {
		command += " --availability"
	}
	return command + t.Flags.With(t.ComparedWith).Suffix()
}
