package groupsim

import (
	"slices"
	"testing"

	"github.com/raftdv/dv/internal/dev/plant"
)

// coreDir contains the source of the core.
const coreDir = "../../../internal/core/multiraft/"

// A plantedBug is a negative control for one checker.
type plantedBug struct {
	name  string
	check string // the checker that must report the bug
	// cfg configures the first run of the search. The search for a rare bug begins at a seed that is
	// known to show it.
	cfg Config
	// edits plant the bug in the core. They are nil if cfg plants it in the simulated program.
	edits []plant.Edit
}

var plantedBugs = []plantedBug{
	{
		name:  "the replicas disagree about the voters",
		check: checkElection,
		cfg:   Config{bug: splitBrain},
	},
	{
		name:  "a restart forgets entries",
		check: checkComplete,
		cfg:   Config{bug: forgetEntries, faults: only("power loss")},
	},
	{
		name:  "a host stores a different entry",
		check: checkLog,
		cfg:   Config{bug: alterEntry},
	},
	{
		name:  "a snapshot has the wrong state",
		check: checkState,
		cfg:   Config{bug: alterSnapshot},
	},
	{
		name:  "reads use the local state",
		check: checkReads,
		cfg:   Config{bug: readLocally},
	},
	{
		name:  "a host keeps reading",
		check: checkQuiet,
		cfg:   Config{bug: keepBusy},
	},
	{
		name:  "one host takes all groups",
		check: checkSpread,
		cfg:   Config{bug: favorHost, faults: only()},
	},
	{
		name:  "messages are sent before the write",
		check: checkDurable,
		edits: []plant.Edit{{
			File: coreDir + "group.go",
			Old:  "if idle || replicates {",
			New:  "if idle || replicates || m.GetType() != raftpb.MsgSnap {",
		}},
	},
	{
		name:  "the leader appends repeated proposals",
		check: checkAtMostOnce,
		edits: []plant.Edit{{
			File: coreDir + "request.go",
			Old:  "isNew := a.serial > last",
			New:  "isNew := true",
		}},
	},
	{
		name:  "a proposal is retried too early",
		check: checkAtMostOnce,
		edits: []plant.Edit{{
			File: coreDir + "request.go",
			Old:  "fresh := a.term == 0",
			New:  "fresh := a.term == 0 || a.term < q.term",
		}},
	},
	{
		name:  "the leader sleeps too early",
		check: checkLive,
		edits: []plant.Edit{{
			File: coreDir + "group.go",
			Old:  "pr.Match >= g.lastIndex && g.follower(id).commit >= g.commit",
			New:  "pr.Match >= g.lastIndex",
		}},
	},
	{
		name:  "a status is sent only once",
		check: checkLive,
		cfg:   Config{faults: only("frame loss everywhere", "kill")},
		edits: []plant.Edit{{
			File: coreDir + "election.go",
			Old:  "e.repeatAt = c.now + c.backoff(e.repeats)",
			New:  "e.repeatAt = never",
		}},
	},
	{
		name:  "timeouts ignore slow disks",
		check: checkLive,
		cfg:   Config{Seed: 100, faults: only("overloaded disks everywhere", "kill")},
		edits: []plant.Edit{{
			File: coreDir + "election.go",
			Old:  "attemptBatches*lag",
			New:  "0*lag",
		}},
	},
	{
		name:  "an empty learner is promoted",
		check: checkLive,
		edits: []plant.Edit{{
			File: coreDir + "request.go",
			Old:  "return g.match(id) == 0",
			New:  "return false",
		}},
	},
	{
		name:  "leaders never sleep",
		check: checkQuiet,
		edits: []plant.Edit{{
			File: coreDir + "group.go",
			Old:  "done := true",
			New:  "done := false",
		}},
	},
	{
		name:  "every replica campaigns",
		check: checkRounds,
		cfg:   Config{faults: only()},
		edits: []plant.Edit{{
			File: coreDir + "election.go",
			Old:  "if c.now < e.winnableSince+wait {",
			New:  "if false {",
		}, {
			File: coreDir + "election.go",
			Old:  "return id == c.cfg.Self || endorses",
			New:  "return true || endorses",
		}},
	},
	{
		name:  "a vote for a dead nominee lasts",
		check: checkLive,
		cfg:   Config{Seed: 80, failedNominees: 2},
		edits: []plant.Edit{{
			File: coreDir + "election.go",
			Old:  "!c.reachable(e.pledge.nominee)",
			New:  "false",
		}},
	},
	{
		name:  "a replica believes an old exclusion",
		check: checkNotice,
		edits: []plant.Edit{{
			File: coreDir + "removal.go",
			Old:  "at.index < max(g.commit, g.leaderCommit)",
			New:  "false",
		}},
	},
	{
		name:  "a removal is announced only for a while",
		check: checkNotice,
		edits: []plant.Edit{{
			File: coreDir + "frame.go",
			Old:  "c.exclude(g, p)",
			New:  "",
		}},
	},
	{
		name:  "a known group is reported as unknown",
		check: checkNotice,
		cfg:   Config{Seed: 60},
		edits: []plant.Edit{{
			File: coreDir + "notice.go",
			Old:  "c.byID[rd.Group] == nil && c.stopped[rd.Group] == nil",
			New:  "true",
		}},
	},
	{
		name:  "a lost leader is not reported",
		check: checkNotice,
		edits: []plant.Edit{{
			File: coreDir + "notice.go",
			Old:  "g.election == nil || c.now < g.election.leaderlessAt",
			New:  "true",
		}},
	},
	{
		name:  "no snapshot is requested",
		check: checkLive,
		edits: []plant.Edit{{
			File: coreDir + "notice.go",
			Old:  "n.snapshotNeeded = true",
			New:  "",
		}},
	},
	{
		name:  "stranded replicas keep sending",
		check: checkQuiet,
		edits: []plant.Edit{{
			File: coreDir + "election.go",
			Old:  "case slices.Contains(e.acknowledged, id):",
			New:  "case false:",
		}},
	},
	{
		name:  "leaders do not return",
		check: checkBalanced,
		cfg:   Config{faults: only()},
		edits: []plant.Edit{{
			File: coreDir + "balance.go",
			Old:  "(g.pinnedTerm == g.term && !slow)",
			New:  "!slow",
		}},
	},
	{
		name:  "a slow disk keeps its leaders",
		check: checkBalanced,
		cfg:   Config{faults: only()},
		edits: []plant.Edit{{
			File: coreDir + "disk.go",
			Old:  "w.slowMedian = w.median",
			New:  "",
		}},
	},
	{
		name:  "a disk is slow without a faster one",
		check: checkSettled,
		cfg:   Config{faults: only()},
		edits: []plant.Edit{{
			File: coreDir + "disk.go",
			Old:  "return p.fitness.fit && t > 0 && t <= d/factor",
			New:  "return p.fitness.fit && t > 0 && factor > 0",
		}},
	},
	{
		name:  "a proposal that a handover drops is not retried",
		check: checkBalanced,
		cfg:   Config{faults: only()},
		edits: []plant.Edit{{
			File: coreDir + "request.go",
			Old:  "p.term != 0 && p.term < committedTerm",
			New:  "false && p.term < committedTerm",
		}},
	},
}

// only returns the named kinds of faults.
func only(names ...string) []faultKind {
	return slices.DeleteFunc(slices.Clone(faultKinds), func(k faultKind) bool {
		return !slices.Contains(names, k.name)
	})
}

// The search for the bugs is a long test. This test notices at once when the core has changed so
// that a bug can no longer be planted.
func TestPlantedBugsMatchSource(t *testing.T) {
	for _, bug := range plantedBugs {
		plant.Overlay(t, bug.edits...)
	}
}
