package jepsen

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/jepsen/workload"
)

// The transports.
const (
	DV    = "dv"
	Stock = "stock"
)

// Bounds of a Test.
const (
	minMembers, maxMembers = 3, 9
	maxConcurrency         = 1000
	minRate                = 1
	maxTimeLimit           = 24 * time.Hour
	minInterval            = 100 * time.Millisecond
)

// A Test is one run on one cluster. Durations in its JSON are nanoseconds.
type Test struct {
	// Transport is DV or Stock.
	Transport string `json:"transport"`
	workload.Config
	Nemeses []string `json:"nemeses"`
	// TimeLimit is how long clients run, and longer if the faults take longer than planned.
	TimeLimit time.Duration `json:"time_limit"`
	// Interval is the mean time for which a fault lasts, and between two.
	Interval time.Duration `json:"nemesis_interval"`
	// Availability turns authentication on, and adds a cohort of ordinary clients to each fault.
	Availability bool `json:"availability,omitempty"`
	// Schedule follows from the rest, but for the transport: see Plan.
	Schedule []Fault `json:"schedule"`
	// Binaries are by transport: that of the test, and for the nemesis swap the other one too.
	Binaries map[string]Binary `json:"binaries"`
}

// A Program is an etcd.
type Binary struct {
	Path   string `json:"path"`
	SHA256 string `json:"sha256"`
}

// NewBinary reads the program at an absolute path.
func NewBinary(path string) (Binary, error) {
	f, err := os.Open(path)
	if err != nil {
		return Binary{}, err
	}
	defer f.Close()
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	return Binary{path, fmt.Sprintf("%x", sum.Sum(nil))}, err
}

// Transports returns the transports whose programs the test runs.
func (t *Test) Transports() []string {
	if slices.Contains(t.Nemeses, "swap") {
		return []string{DV, Stock}
	}
	return []string{t.Transport}
}

// Validate returns all faults of the settings at once, by the names of their flags.
func (t *Test) Validate() error {
	var errs []error
	add := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	among := func(flag string, all []string, names ...string) {
		for i, name := range names {
			add(name == "clock" && flag == "nemesis", "--nemesis=clock: members on one machine share its clock: raftdv-lab sim has clocks that drift and jump")
			add(!slices.Contains(all, name) && (name != "clock" || flag != "nemesis"), "--%s=%s: there are %s", flag, name, strings.Join(all, ", "))
			add(slices.Contains(names[:i], name), "--%s=%s: name it once", flag, name)
		}
	}
	among("transport", []string{DV, Stock}, t.Transport)
	among("workload", workload.Names(), t.Workloads...)
	among("nemesis", Nemeses(), t.Nemeses...)
	add(len(t.Workloads) == 0, "--workload: name one or more of %s", strings.Join(workload.Names(), ", "))
	add(t.Members < minMembers || t.Members > maxMembers, "--members=%d: use %d to %d", t.Members, minMembers, maxMembers)
	add(t.Concurrency < 1 || t.Concurrency > maxConcurrency, "--concurrency: %d clients: use 1 to %d", t.Concurrency, maxConcurrency)
	add(!(t.Rate >= minRate), "--rate=%v: use %d or more operations a second", t.Rate, minRate)
	add(t.OpsPerKey < 1, "--ops-per-key=%d: use 1 or more", t.OpsPerKey)
	add(t.TimeLimit <= 0 || t.TimeLimit > maxTimeLimit, "--time-limit=%v: use more than 0 and at most %v seconds", t.TimeLimit.Seconds(), maxTimeLimit.Seconds())
	add(t.Interval < minInterval || t.Interval > maxTimeLimit, "--nemesis-interval=%v: use %v to %v seconds", t.Interval.Seconds(), minInterval.Seconds(), maxTimeLimit.Seconds())
	add(t.Availability && len(t.Nemeses) == 0, "--availability and --assert measure faults: name a --nemesis")
	for _, f := range t.Schedule {
		add(!f.validFor(t), "the schedule has a fault %q that this test cannot have", f.Name())
	}
	return errors.Join(errs...)
}

// Name is that of the test's folder in a store, such as dv-3_all_partition-kill.
func (t *Test) Name() string {
	some := func(names, all []string) string {
		switch len(names) {
		case 0:
			return "none"
		case len(all):
			return "all"
		}
		return strings.Join(names, "-")
	}
	return fmt.Sprintf("%s_%s_%s", t.Column(), some(t.Workloads, workload.Names()), some(t.Nemeses, Nemeses()))
}

// Column names transport and size.
func (t *Test) Column() string { return fmt.Sprintf("%s-%d", t.Transport, t.Members) }

// Command plans the same test again.
func (t *Test) Command() string {
	nemeses := strings.Join(t.Nemeses, ",")
	if nemeses == "" {
		nemeses = "none"
	}
	command := fmt.Sprintf("raftdv-lab jepsen --transport %s --members %d --workload %s --nemesis %s --time-limit %v --nemesis-interval %v --rate %v --concurrency %d --ops-per-key %d --seed %d",
		t.Transport, t.Members, strings.Join(t.Workloads, ","), nemeses, t.TimeLimit.Seconds(), t.Interval.Seconds(), t.Rate, t.Concurrency, t.OpsPerKey, t.Seed)
	if t.Serializable {
		command += " --serializable"
	}
	if t.Availability {
		command += " --availability"
	}
	return command
}
