package bench

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/slowdisk"
	"github.com/raftdv/dv/internal/base/errlist"
)

// The values of RaftSetting.Disk, apart from emulated disks.
const (
	DiskNone = "none" // the logs are in memory
	DiskReal = "real" // the file system of RaftConfig.Dir
)

// The values of RaftSetting.Clients.
const (
	AtLeader   = "leader"
	AtFollower = "follower"
)

// The loads of the rows whose clients do something other than propose. Only a system with a state machine of its own
// has them.
const (
	LoadReads    = "reads"    // the clients make linearizable reads
	LoadRestart  = "restart"  // a follower restarts, and replays its log
	LoadCatchUp  = "catch-up" // a follower restarts, and is sent the entries that it has missed
	LoadSnapshot = "snapshot" // a follower restarts, and is sent a snapshot
)

const (
	// maxInFlight bounds the number of concurrent proposals.
	maxInFlight = 1 << 14
	// arrivalsInFlight bounds the concurrent proposals if they arrive independently. Further ones wait.
	arrivalsInFlight = 1024
	// minRate is the lowest rate of arrivals whose gaps cannot be taken for a stalled group.
	minRate = 10
)

// A RaftSetting describes the disks, the network and the clients of a raft group.
type RaftSetting struct {
	// Disk is DiskNone, DiskReal, or an emulated disk in the syntax of slowdisk.ParseModel.
	Disk string
	// RTT is the round-trip time of an emulated network. If it is 0, the members use loopback.
	RTT time.Duration
	// Clients is AtLeader or AtFollower.
	Clients string
	// Rate, unless it is 0, is the mean number of proposals per second, which then arrive independently of each
	// other and of their results.
	Rate int
	// Bolt gives the members a state in bbolt, which is synced after each batch of proposals, before their results.
	Bolt bool

	load string // empty for proposals; only a row sets it
}

// RaftConfig configures RunRaft.
type RaftConfig struct {
	Config
	RaftSetting
	// Command starts a process that calls ServeRaft.
	Command []string
	// Systems and Peers name the systems to compare, from the results of RaftSystems and RaftPeers.
	Systems []string
	Peers   []string
	// InFlight lists the numbers of concurrent proposals to measure, unless Rate is set. Each proposal belongs to
	// a client that makes its next proposal once its member has applied the previous one.
	InFlight []int
	// Rows, unless it is empty, names elements of RaftRows. They replace RaftSetting, InFlight, Size and Scheme,
	// and some of them Members.
	Rows []string
	// Dir is the parent of the members' directories. The default is the temporary directory.
	Dir string
}

// DefaultRaft returns the default configuration of RunRaft, without Command.
func DefaultRaft() RaftConfig {
	return RaftConfig{
		Config:      defaults(HTTP, 600*time.Millisecond),
		RaftSetting: RaftSetting{Disk: DiskNone, Clients: AtLeader},
		Systems:     []string{RaftPort},
		Peers:       []string{PortRafthttp},
		InFlight:    []int{1, 32},
	}
}

// Validate returns an error that lists every invalid setting.
func (c RaftConfig) Validate() error {
	errs := errlist.List(c.validate(minProposal, maxSizePerMsg))
	for _, n := range c.InFlight {
		errs.AddIf(n < 1 || n > maxInFlight, "cannot run with %d proposals in flight: use 1 to %d", n, maxInFlight)
	}

	if c.isEmulatedDisk() {
		_, err := slowdisk.ParseModel(c.Disk)
		errs.AddIf(err != nil, "the disk is neither %s nor %s: %w", DiskNone, DiskReal, err)
	}
	errs.AddIf(c.RTT < 0, "the round-trip time %v is negative: use 0 for loopback", c.RTT)
	errs.AddIf(c.Clients != AtLeader && c.Clients != AtFollower,
		"clients=%q is unknown: use %s or %s", c.Clients, AtLeader, AtFollower)
	errs.AddIf(c.Rate != 0 && c.Rate < minRate, "a rate of %d proposals per second is too low: use %d or more", c.Rate, minRate)

	checkNames(&errs, "system", c.Systems, RaftSystems())
	checkNames(&errs, "peer", c.Peers, RaftPeers())
	checkNames(&errs, "row", c.Rows, RaftRowNames())
	hasLibrary := slices.ContainsFunc(c.Systems, func(name string) bool { return name != RaftPort })
	errs.AddIf(hasLibrary && slices.Contains(c.Ports, PortRafthttp),
		"only the system %s can run on the port %s: use another port", RaftPort, PortRafthttp)

	if len(errs) > 0 {
		return errors.Join(errs...)
	}
	for _, cell := range c.raftCells() {
		if len(cell.usable(c.Systems)) == 0 || len(cell.usable(c.Peers)) == 0 {
			return fmt.Errorf("%v: nothing to compare: name a system and a peer that accept proposals at a %s, "+
				"and a disk for the replica; only the replica and hashicorp have bbolt, reads and restarts", cell, cell.Clients)
		}
	}
	return nil
}

func checkNames(errs *errlist.List, kind string, names, known []string) {
	for i, name := range names {
		errs.AddIf(!slices.Contains(known, name), "%s %q is unknown: use any of %s", kind, name, strings.Join(known, ", "))
		errs.AddIf(slices.Contains(names[:i], name), "%s %q is listed twice", kind, name)
	}
}

func (s RaftSetting) isEmulatedDisk() bool { return s.Disk != DiskNone && s.Disk != DiskReal }

// A raftCell is one combination of settings with which the systems are compared.
type raftCell struct {
	cell
	RaftSetting
	size int
	row  string // the name of the RaftRow from which the settings come, if any
}

func (c *RaftConfig) raftCells() (cells []raftCell) {
	if len(c.Rows) == 0 {
		return c.cellsOfRow("")
	}

	for _, row := range RaftRows {
		if slices.Contains(c.Rows, row.Name) {
			cells = append(cells, row.applyTo(*c).cellsOfRow(row.Name)...)
		}
	}
	return cells
}

// cellsOfRow returns the combinations of all settings except Rows.
func (c *RaftConfig) cellsOfRow(row string) (cells []raftCell) {
	inFlight := c.InFlight
	if c.Rate > 0 {
		inFlight = []int{arrivalsInFlight}
	}

	for _, cell := range c.cells(inFlight...) {
		cells = append(cells, raftCell{cell: cell, RaftSetting: c.RaftSetting, size: c.Size, row: row})
	}
	return cells
}

// usable returns those of the named systems that can run with the cell's settings.
func (c raftCell) usable(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		s, _ := findRaftSystem(name)
		lacksState := (c.Bolt || c.load != "") && !s.hasMachine
		needsLeader := s.leaderOnly && c.Clients == AtFollower
		needsDisk := s.durableOnly && c.Disk == DiskNone
		return lacksState || needsLeader || needsDisk
	})
}

func (c raftCell) String() string {
	text := c.cell.String()
	if c.Rate > 0 {
		c.inFlight = 0
		text = fmt.Sprintf("%v, %d arrivals a second", c.cell, c.Rate)
	}
	if isRecovery(c.load) {
		c.inFlight = 0
		text = c.cell.String()
	}
	if c.load != "" {
		text += ", " + c.load
	}
	if c.Clients == AtFollower {
		text += " at a follower"
	}

	if c.Disk == DiskReal {
		text += ", real disk"
	} else if c.isEmulatedDisk() {
		text += ", emulated disk " + c.Disk
	}
	if c.Bolt {
		text += ", state in bbolt"
	}
	if c.RTT > 0 {
		text += fmt.Sprintf(", emulated round trips of %v", c.RTT)
	}

	if c.row != "" {
		text = c.row + ": " + text
	}
	return text
}

// setting returns the value of measure.Result.Setting.
func (c raftCell) setting() map[string]any {
	setting := map[string]any{
		"port":      c.port.name,
		"members":   c.members,
		"scheme":    schemeName(c.https),
		"size":      c.size,
		"in_flight": c.inFlight,
		"disk":      c.Disk,
		"rtt":       c.RTT.String(),
		"clients":   c.Clients,
		"rate":      c.Rate,
		"bbolt":     c.Bolt,
	}
	if c.row != "" {
		setting["row"] = c.row
	}
	if c.load != "" {
		setting["load"] = c.load
	}
	return setting
}
