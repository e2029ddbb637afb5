package jepsen

import (
	"errors"
	"fmt"
	"slices"
)

// frequentSnapshotFlags make members compact their logs so often that a member needs a snapshot
// after about a second of downtime.
var frequentSnapshotFlags = Flags{"snapshot-count": "100", "snapshot-catchup-entries": "100"}

// RunsDV reports whether a member runs etcd-dv at any time.
func (t *Test) RunsDV() bool { return slices.Contains(t.Transports(), DV) }

// SetFlags sets Flags and ComparedWith from the user's flags. The other settings must be set.
func (t *Test) SetFlags(flags Flags) {
	t.Flags = flags
	if !t.RunsDV() {
		t.Flags = flags.For(Stock)
		t.ComparedWith = flags.changingSetup()
	}
}

// ChosenFlags returns the flags that the user has chosen, on the command line or in a scenario.
func (t *Test) ChosenFlags() Flags {
	if t.Scenario != nil {
		return t.Scenario.Flags.With(t.Flags)
	}
	return t.Flags
}

// effectiveFlags returns the tool's own tunables, overridden by the chosen flags.
func (t *Test) effectiveFlags() Flags {
	if t.Existing != nil || t.Pair != nil {
		return t.Flags
	}
	return frequentSnapshotFlags.With(t.ChosenFlags())
}

// setupFlags returns the flags that determine the clients and the certificates.
func (t *Test) setupFlags() Flags { return t.ChosenFlags().With(t.ComparedWith) }

// checksOrder reports whether the test compares the members' traces and digests.
func (t *Test) checksOrder() bool {
	return t.Transport == DV && t.ChosenFlags()["dv-delivery"] == "ordered"
}

func (t *Test) validateFlags() error {
	flags := t.ChosenFlags()
	var errs []error
	for _, name := range flags.names() {
		errs = append(errs, checkReserved("--"+name, name, flags[name]))
	}

	refuse := func(when bool, refused Flags, reason string) {
		if when && len(refused) > 0 {
			errs = append(errs, fmt.Errorf("%v %s", refused, reason))
		}
	}
	token := flags.filter(func(name, _ string) bool { return name == "auth-token" })
	compaction := flags.filter(func(name, value string) bool {
		return name == "auto-compaction-retention" && value != "0"
	})

	refuse(!t.RunsDV(), flags.OnlyDV(), "cannot be passed to stock etcd: use the transport dv")
	refuse(t.swaps(), flags.ExcludingStock(), "requires etcd-dv at every voter: omit the fault swap")
	refuse(t.Availability, token, "cannot be passed, because --availability and --assert set up the tokens: remove it")
	refuse(slices.Contains(t.Workloads, "watch"), compaction,
		"would mislead the checker of watches, which must know every compaction: omit watch from --workload")
	return errors.Join(errs...)
}
