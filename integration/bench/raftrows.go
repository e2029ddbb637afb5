package bench

import (
	"cmp"
	"time"
)

// A RaftRow is a named combination of settings. Its members use mutual TLS unless their logs are in memory.
type RaftRow struct {
	Name string
	// What describes the settings for the command's help.
	What string

	disk     string
	rtt      time.Duration
	clients  string // AtLeader by default
	inFlight int
	rate     int
	size     int // defaultSize by default
	bolt     bool
	members  int // RaftConfig.Members by default
	load     string
}

const (
	fastSync = "sync:1ms"
	slowSync = "sync:2ms"
	nearRTT  = 500 * time.Microsecond
	farRTT   = 2 * time.Millisecond

	// fillClients is the number of clients that make the proposals for a recovery.
	fillClients = 512
)

// RaftRows lists the rows of the tables in the library guide.
var RaftRows = []RaftRow{
	{Name: "memory-1", What: "logs in memory, no TLS, 1 client", disk: DiskNone, inFlight: 1},
	{Name: "memory-64", What: "the same with 64 clients", disk: DiskNone, inFlight: 64},
	{Name: "memory-512", What: "the same with 512 clients", disk: DiskNone, inFlight: 512},
	{Name: "memory-10k", What: "the same with 32 clients and entries of 10 KiB", disk: DiskNone, inFlight: 32, size: 10 << 10},

	{Name: "disk-1", What: "logs on the disk of --dir, 1 client", disk: DiskReal, inFlight: 1},
	{Name: "disk-64", What: "the same with 64 clients", disk: DiskReal, inFlight: 64},
	{Name: "disk-512", What: "the same with 512 clients", disk: DiskReal, inFlight: 512},

	{Name: "sync-1", What: "emulated syncs of 1 ms, 1 client", disk: fastSync, inFlight: 1},
	{Name: "sync-8", What: "the same with 8 clients", disk: fastSync, inFlight: 8},
	{Name: "sync-64", What: "the same with 64 clients", disk: fastSync, inFlight: 64},
	{Name: "sync-512", What: "the same with 512 clients", disk: fastSync, inFlight: 512},
	{Name: "sync-follower", What: "the same with 64 clients at a follower", disk: fastSync, inFlight: 64, clients: AtFollower},
	{Name: "sync-arrivals", What: "the same with 5,000 independent arrivals a second", disk: fastSync, rate: 5000},
	{Name: "sync-4k", What: "the same with 64 clients and entries of 4 KiB", disk: fastSync, inFlight: 64, size: 4 << 10},
	{Name: "five-64", What: "emulated syncs of 1 ms, five members, 64 clients", disk: fastSync, inFlight: 64, members: 5},
	{Name: "five-512", What: "the same with 512 clients", disk: fastSync, inFlight: 512, members: 5},

	{Name: "near-8", What: "emulated syncs of 2 ms and round trips of 0.5 ms, 8 clients", disk: slowSync, rtt: nearRTT, inFlight: 8},
	{Name: "near-64", What: "the same with 64 clients", disk: slowSync, rtt: nearRTT, inFlight: 64},
	{Name: "near-arrivals", What: "the same with 5,000 independent arrivals a second", disk: slowSync, rtt: nearRTT, rate: 5000},

	{Name: "far-64", What: "emulated syncs of 1 ms and round trips of 2 ms, 64 clients", disk: fastSync, rtt: farRTT, inFlight: 64},

	{Name: "bbolt-64", What: "logs and a state in bbolt on the disk of --dir, 64 clients", disk: DiskReal, inFlight: 64, bolt: true},

	{Name: "read-1", What: "emulated syncs of 1 ms, 1 client that reads", disk: fastSync, inFlight: 1, load: LoadReads},
	{Name: "read-64", What: "the same with 64 clients", disk: fastSync, inFlight: 64, load: LoadReads},
	{Name: "read-512", What: "the same with 512 clients", disk: fastSync, inFlight: 512, load: LoadReads},

	{Name: "restart", What: "emulated syncs of 1 ms, a follower replays its log", disk: fastSync, inFlight: fillClients, load: LoadRestart},
	{Name: "catch-up", What: "the same for entries that it has missed", disk: fastSync, inFlight: fillClients, load: LoadCatchUp},
	{Name: "snapshot", What: "the same for a snapshot", disk: fastSync, inFlight: fillClients, load: LoadSnapshot},
}

// RaftRowNames returns the names that RaftConfig.Rows accepts.
func RaftRowNames() (names []string) {
	for _, row := range RaftRows {
		names = append(names, row.Name)
	}
	return names
}

// AllRows returns the names of all rows, except for those that need a state machine if no system or no peer has one.
func (c *RaftConfig) AllRows() (names []string) {
	for _, row := range RaftRows {
		cell := raftCell{RaftSetting: RaftSetting{Disk: DiskReal, Bolt: row.bolt, load: row.load}}
		if !row.needsMachine() || (len(cell.usable(c.Systems)) > 0 && len(cell.usable(c.Peers)) > 0) {
			names = append(names, row.Name)
		}
	}
	return names
}

func (r RaftRow) needsMachine() bool { return r.bolt || r.load != "" }

// applyTo returns cfg with the row's settings.
func (r RaftRow) applyTo(cfg RaftConfig) *RaftConfig {
	cfg.RaftSetting = RaftSetting{Disk: r.disk, RTT: r.rtt, Clients: cmp.Or(r.clients, AtLeader), Rate: r.rate, Bolt: r.bolt, load: r.load}
	cfg.InFlight = []int{r.inFlight}
	cfg.Size = cmp.Or(r.size, defaultSize)
	if r.members != 0 {
		cfg.Members = []int{r.members}
	}

	cfg.Scheme = HTTPS
	if r.disk == DiskNone {
		cfg.Scheme = HTTP
	}
	return &cfg
}
