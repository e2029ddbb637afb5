package jepsen

import (
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// restoredLine matches what a member logs when it starts from a restored snapshot, and captures its ID.
var restoredLine = regexp.MustCompile(`the database was restored from a backup.*"local-member-id":"([0-9a-f]+)"`)

// rolledBackLine matches the report that a member was rolled back or withholds its vote for that reason, and
// captures that member's ID.
var rolledBackLine = regexp.MustCompile(`member ([0-9a-f]+) was rolled back`)

// checkFindings verifies that no member of the test in dir has reported a faulty member. No nemesis
// damages data or lies, but a member that is restored from a snapshot does diverge. Only such a member
// is rolled back, and one for each directory that the test restores.
func checkFindings(dir string, t *Test) workload.Result {
	c := workload.Result{Checker: "findings"}
	logs, _ := filepath.Glob(filepath.Join(dir, "*", logFile)) // The pattern is valid.

	var restored []string
	findings := make([][]string, len(logs))
	rolledBack := map[string]bool{}
	for i, path := range logs {
		log, err := os.ReadFile(path)
		if err != nil {
			c.MarkUnknown("a log cannot be read: %v", err)
		}
		findings[i] = cluster.Findings(log)
		for _, match := range rolledBackLine.FindAllSubmatch(log, -1) {
			rolledBack[string(match[1])] = true
		}
		for _, match := range restoredLine.FindAllSubmatch(log, -1) {
			restored = append(restored, string(match[1]))
		}
	}

	for i, path := range logs {
		for _, line := range findings[i] {
			ofRestored := slices.ContainsFunc(restored, func(id string) bool { return strings.Contains(line, id) })
			diverges := strings.Contains(line, "DIVERGED") || strings.Contains(line, "UNFIT")
			if expected := ofRestored && diverges; !expected {
				c.AddAnomaly("false-alarm", nil, "%s logged: %s", filepath.Base(filepath.Dir(path)), line)
			}
		}
	}

	// A member that takes itself for rolled back withholds its vote.
	for _, id := range restored {
		delete(rolledBack, id)
	}
	if want := t.restoredDirectories(); len(rolledBack) > want {
		c.AddAnomaly("false-rollback", nil, "the members %v were reported as rolled back, but %d directories were restored",
			slices.Sorted(maps.Keys(rolledBack)), want)
	}

	c.Note = fmt.Sprintf("%d logs", len(logs))
	return c
}

// restoredDirectories returns how many directories the test restores at most.
func (t *Test) restoredDirectories() (n int) {
	for _, f := range t.Schedule {
		if f.kind().Timeline(t.Members).Has(timeline.RestoreDirectory) {
			n++
		}
	}
	if len(t.Schedule) == 0 && t.steps().Has(timeline.RestoreDirectory) {
		// A step may strike any number of members.
		return math.MaxInt
	}
	return n
}
