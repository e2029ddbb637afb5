package sim

import (
	"fmt"
	"strings"
	"time"
)

// Model holds the parameters of one kind of network. It shows how a protocol behaves on such a
// network, and does not predict the performance of a specific product. The documentation in
// docs/research/link-models.md gives the source and plausible range of each value.
type Model struct {
	Name   string
	Medium Medium // Apply fills in Medium.Name
	// Faults holds the packet and clock faults. Delay is the minimum latency, Jitter is its
	// variation, and Reorder and ReorderBy describe the rare long delays.
	Faults Faults
}

// Models returns all models, sorted by name.
func Models() []Model {
	return []Model{
		{
			Name: "data-vortex",
			Medium: Medium{
				Rate:           8_800_000_000,
				PayloadBytes:   8,
				HeaderBytes:    8,
				SendCost:       300 * time.Nanosecond,
				ReceiveCost:    300 * time.Nanosecond,
				Lossless:       true,
				Unsynchronised: true,
			},
			Faults: Faults{
				Delay:     600 * time.Nanosecond,
				Jitter:    100 * time.Nanosecond,
				Reorder:   1e-3,
				ReorderBy: time.Microsecond,
			},
		},
		{
			Name: "ethernet",
			Medium: Medium{
				Rate:           3_125_000_000,
				PayloadBytes:   1472,
				HeaderBytes:    66,
				MinPacket:      84,
				SendCost:       3 * time.Microsecond,
				ReceiveCost:    9 * time.Microsecond,
				Unsynchronised: true,
			},
			Faults: Faults{
				Delay:     1200 * time.Nanosecond,
				Jitter:    5 * time.Microsecond,
				Loss:      2e-5,
				Reorder:   0.01,
				ReorderBy: time.Millisecond,
			},
		},
		{
			Name: "ib-rc",
			Medium: Medium{
				Rate:           12_500_000_000,
				PayloadBytes:   4096,
				HeaderBytes:    42,
				SendCost:       200 * time.Nanosecond,
				ReceiveCost:    200 * time.Nanosecond,
				InOrder:        true,
				Lossless:       true,
				Unsynchronised: true,
			},
			Faults: Faults{
				Delay:     510 * time.Nanosecond,
				Jitter:    50 * time.Nanosecond,
				Reorder:   1e-3,
				ReorderBy: 5 * time.Microsecond,
			},
		},
		{
			Name: "rapidio",
			Medium: Medium{
				Rate:           2_500_000_000,
				PayloadBytes:   256,
				HeaderBytes:    16,
				MinPacket:      16,
				SendCost:       300 * time.Nanosecond,
				ReceiveCost:    300 * time.Nanosecond,
				Multicast:      true,
				InOrder:        true,
				Lossless:       true,
				Unsynchronised: true,
			},
			Faults: Faults{
				Delay:     310 * time.Nanosecond,
				Jitter:    50 * time.Nanosecond,
				Reorder:   1e-4,
				ReorderBy: 2 * time.Microsecond,
			},
		},
		{
			Name: "sharp",
			Medium: Medium{
				Rate:           12_500_000_000,
				PayloadBytes:   256,
				HeaderBytes:    74,
				SendCost:       250 * time.Nanosecond,
				ReceiveCost:    250 * time.Nanosecond,
				Multicast:      true,
				InOrder:        true,
				Unsynchronised: true,
			},
			Faults: Faults{
				Delay:     2320 * time.Nanosecond,
				Jitter:    200 * time.Nanosecond,
				Reorder:   1e-3,
				ReorderBy: 5 * time.Microsecond,
			},
		},
		{
			Name: "tte",
			Medium: Medium{
				Rate:         125_000_000,
				PayloadBytes: 1500,
				HeaderBytes:  38,
				MinPacket:    84,
				SendCost:     2 * time.Microsecond,
				ReceiveCost:  3 * time.Microsecond,
				Multicast:    true,
				InOrder:      true,
				Cycle:        time.Millisecond,
				Slot:         100 * time.Microsecond,
				Guard:        2 * time.Microsecond,
			},
			Faults: Faults{
				Delay:      15 * time.Microsecond,
				Jitter:     100 * time.Nanosecond,
				Loss:       1e-8,
				ClockError: time.Microsecond,
			},
		},
		{
			Name: "wan",
			Medium: Medium{
				Rate:           125_000_000,
				PayloadBytes:   1472,
				HeaderBytes:    66,
				MinPacket:      84,
				SendCost:       3 * time.Microsecond,
				ReceiveCost:    9 * time.Microsecond,
				Unsynchronised: true,
			},
			Faults: Faults{
				Delay:     35 * time.Millisecond,
				Jitter:    time.Millisecond,
				Loss:      1e-4,
				Reorder:   1e-3,
				ReorderBy: 20 * time.Millisecond,
			},
		},
	}
}

// ModelByName returns the named model, or an error that lists the valid names.
func ModelByName(name string) (Model, error) {
	var names []string
	for _, m := range Models() {
		if m.Name == name {
			return m, nil
		}
		names = append(names, m.Name)
	}
	return Model{}, fmt.Errorf("sim: unknown link model %q: want one of %s", name, strings.Join(names, ", "))
}

// Apply sets c.Medium and the packet and clock faults of c.Faults from the model. It does not
// change the faults that cut links or pause, stall or kill members, nor any size or timeout.
func (m *Model) Apply(c *Config) {
	c.Medium = m.Medium
	c.Medium.Name = m.Name

	f := &c.Faults
	own := &m.Faults
	f.Delay = own.Delay
	f.Jitter = own.Jitter
	f.Loss = own.Loss
	f.Duplicate = own.Duplicate
	f.Corrupt = own.Corrupt
	f.Reorder = own.Reorder
	f.ReorderBy = own.ReorderBy
	f.ClockError = own.ClockError
}
