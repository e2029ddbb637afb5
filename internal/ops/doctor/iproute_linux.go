package doctor

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"time"
)

// A taprio is a queueing discipline that applies a schedule to a device, as tc -json describes it.
type taprio struct {
	Device string `json:"-"`

	// Classes maps each socket priority to a traffic class, and Queues maps each class to transmit queues.
	Classes []int        `json:"map"`
	Queues  []queueRange `json:"queues"`
	Clock   string       `json:"clockid"`
	Flags   bitMask      `json:"flags"`

	// These fields describe the schedule in operation. They are zero until the first one has started.
	Base    time.Duration `json:"base_time"`
	Cycle   time.Duration `json:"cycle_time"`
	Entries []gateEntry   `json:"schedule"`
	// Pending is the schedule that waits for its base time, or nil.
	Pending json.RawMessage `json:"admin"`
}

// fullOffload is the flag of a taprio whose gates the card enforces, on its own clock.
const fullOffload = 0x2

type queueRange struct {
	Offset int `json:"offset"`
	Count  int `json:"count"`
}

func (r queueRange) overlaps(other queueRange) bool {
	return r.Offset < other.Offset+other.Count && other.Offset < r.Offset+r.Count
}

// A gateEntry opens the gates of some traffic classes for an interval.
type gateEntry struct {
	Gates    bitMask       `json:"gatemask"`
	Interval time.Duration `json:"interval"`
}

// A bitMask is a number that tc prints as a string, such as "0x2".
type bitMask uint64

// UnmarshalText implements encoding.TextUnmarshaler.
func (m *bitMask) UnmarshalText(text []byte) error {
	n, err := strconv.ParseUint(string(text), 0, 64)
	*m = bitMask(n)
	return err
}

// readTaprios returns the taprio queueing disciplines of all devices. found reports whether tc has
// mentioned one, even if its output is invalid.
func (m *machine) readTaprios(ctx context.Context) (all []taprio, found bool, err error) {
	text, err := m.command(ctx, "tc", "-json", "qdisc", "show")
	if err != nil || !bytes.Contains(text, []byte(`"kind":"taprio"`)) {
		return nil, false, err
	}

	// iproute2 6.1 omits the key of a pending schedule, which makes its output invalid.
	text = bytes.ReplaceAll(text, []byte(`,{"base_time":`), []byte(`,"admin":{"base_time":`))

	// The options of other disciplines have the same names, but different types.
	var qdiscs []struct {
		Kind    string          `json:"kind"`
		Device  string          `json:"dev"`
		Options json.RawMessage `json:"options"`
	}
	if err := json.Unmarshal(text, &qdiscs); err != nil {
		return nil, true, fmt.Errorf("parse the output of tc -json qdisc show: %w", err)
	}

	for _, q := range qdiscs {
		if q.Kind != "taprio" {
			continue
		}
		t := taprio{Device: q.Device}
		if err := json.Unmarshal(q.Options, &t); err != nil {
			return nil, true, fmt.Errorf("parse the schedule of %s: %w", q.Device, err)
		}
		all = append(all, t)
	}
	return all, true, nil
}

// A vlan is a VLAN device, as ip -json describes it.
type vlan struct {
	Name   string `json:"ifname"`
	Parent string `json:"link"`
	Info   struct {
		Data struct {
			Egress []priorityMapping `json:"egress_qos"`
		} `json:"info_data"`
	} `json:"linkinfo"`
}

// A priorityMapping assigns a priority code point (PCP) to a socket priority.
type priorityMapping struct {
	Priority int `json:"from"`
	PCP      int `json:"to"`
}

// pcp returns the priority code point with which the device tags a socket priority.
func (v *vlan) pcp(priority int) int {
	egress := v.Info.Data.Egress
	if i := slices.IndexFunc(egress, func(m priorityMapping) bool { return m.Priority == priority }); i >= 0 {
		return egress[i].PCP
	}
	return 0
}

func (m *machine) readVLANs(ctx context.Context) (all []vlan, err error) {
	text, err := m.command(ctx, "ip", "-json", "-details", "link", "show", "type", "vlan")
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &all); err != nil {
		return nil, fmt.Errorf("parse the output of ip -json link show: %w", err)
	}
	return all, nil
}

// runIproute runs a program of iproute2 for at most probeTimeout, and returns its standard output.
func runIproute(ctx context.Context, name string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	// The PATH of an unprivileged user often lacks the directories of system programs.
	for _, candidate := range []string{name, filepath.Join("/usr/sbin", name), filepath.Join("/sbin", name)} {
		path, err := exec.LookPath(candidate)
		if err != nil {
			continue
		}

		out, err := exec.CommandContext(ctx, path, args...).Output()
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			return nil, fmt.Errorf("%s: %w: %s", name, err, bytes.TrimSpace(exit.Stderr))
		}
		return out, err
	}
	return nil, fmt.Errorf("%s was not found: install iproute2", name)
}
