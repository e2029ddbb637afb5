package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/bench"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/slowdisk"
)

// The rows of the library's tables have these settings unless they name others.
const (
	usualEntrySize = 256
	usualMembers   = 3
)

// A libraryTable compares each library with the best peer in each row of "bench raft".
type libraryTable struct {
	Peers     []string
	Libraries []string
	Rows      [][]string // the cells: log, load, each peer, and three for each library
}

// LibraryTable arranges the comparisons of a step.
func (r results) LibraryTable(step string) (t libraryTable, err error) {
	all, err := r.All(step)
	if err != nil {
		return t, err
	}

	var rows []string
	byRow := map[string][]comparison{}
	for _, c := range all {
		if c.Setting["load"] != nil {
			continue // See ReplicaTable.
		}

		row := fmt.Sprint(c.Setting["row"])
		rows = appendNew(rows, row)
		byRow[row] = append(byRow[row], c)
		t.Libraries = appendNew(t.Libraries, c.Systems[0])
		t.Peers = appendNew(t.Peers, c.Systems[1])
	}

	for _, row := range rows {
		cells, err := t.cells(byRow[row])
		if err != nil {
			return t, fmt.Errorf("the row %s of the step %s: %w", row, step, err)
		}
		t.Rows = append(t.Rows, cells)
	}
	return t, nil
}

// ReplicaTable arranges the comparisons of a step that measure something other than commits. The cells are the load, the
// figures of the peer and of the replica, the gain, and the ratio of their CPU times.
func (r results) ReplicaTable(step string) (rows [][]string, err error) {
	all, err := r.All(step)
	if err != nil {
		return nil, err
	}

	for _, c := range all {
		var load string
		metric := measure.Metric{Name: "recovery_ms", Less: true}
		switch c.Setting["load"] {
		case nil:
			continue
		case bench.LoadReads:
			load = "reads per second, " + whole(c.number("in_flight")) + " at a time"
			metric = measure.Metric{Name: "reads_per_s"}
		case bench.LoadRestart:
			load = fmt.Sprintf("ms to restart with %s entries", whole(bench.RecoveryEntries))
		case bench.LoadCatchUp:
			load = fmt.Sprintf("ms to catch up %s entries", whole(bench.RecoveryEntries))
		case bench.LoadSnapshot:
			load = fmt.Sprintf("ms to install a snapshot of %d MiB", bench.SnapshotBytes>>20)
		}

		ours, err := againstBest([]comparison{c}, metric)
		if err != nil {
			return nil, fmt.Errorf("the step %s: %w", step, err)
		}
		rows = append(rows, append([]string{load, whole(c.Base[metric.Name])}, ours...))
	}
	return rows, nil
}

func appendNew(list []string, s string) []string {
	if slices.Contains(list, s) {
		return list
	}
	return append(list, s)
}

// cells formats the comparisons of one row.
func (t *libraryTable) cells(row []comparison) ([]string, error) {
	log, err := row[0].describeLog()
	if err != nil {
		return nil, err
	}
	cells := []string{log, row[0].describeLoad()}

	// With independent arrivals, all systems commit at the same rate.
	metric := measure.Metric{Name: "commits_per_s"}
	if row[0].number("rate") > 0 {
		metric = measure.Metric{Name: "p50_us", Less: true}
	}

	for _, peer := range t.Peers {
		cell := "–"
		if i := slices.IndexFunc(row, func(c comparison) bool { return c.Systems[1] == peer }); i >= 0 {
			cell = whole(row[i].Base[metric.Name])
		}
		cells = append(cells, cell)
	}

	for _, library := range t.Libraries {
		against := slices.DeleteFunc(slices.Clone(row), func(c comparison) bool { return c.Systems[0] != library })
		if len(against) == 0 && (row[0].Setting["disk"] == bench.DiskNone || row[0].hasBolt()) {
			cells = append(cells, "–", "–", "–") // The library always writes to a disk, or has no state machine.
			continue
		}

		ours, err := againstBest(against, metric)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", library, err)
		}
		cells = append(cells, ours...)
	}
	return cells, nil
}

// againstBest formats a library's figure, its gain over the peer with the best one, and the ratio of their CPU times.
func againstBest(comparisons []comparison, metric measure.Metric) ([]string, error) {
	if len(comparisons) == 0 {
		return nil, errors.New("it was not measured")
	}

	byPeer := func(a, b comparison) int { return cmp.Compare(a.Base[metric.Name], b.Base[metric.Name]) }
	best := slices.MaxFunc(comparisons, byPeer)
	if metric.Less {
		best = slices.MinFunc(comparisons, byPeer)
	}

	ratio, hasRatio := best.Ratio[metric.Name]
	cpu, hasCPU := best.Ratio["cpu_us"]
	if !hasRatio || !hasCPU {
		return nil, fmt.Errorf("%s lacks the ratio of %s or of cpu_us", best.Name, metric.Name)
	}
	gain := measure.Figure{Metric: metric, Ratio: ratio}.Gain()
	return []string{whole(best.Ours[metric.Name]), formatInterval(gain), fmt.Sprintf("%.2f", cpu.Median)}, nil
}

// number returns a numeric setting, or 0.
func (c comparison) number(setting string) float64 {
	x, _ := c.Setting[setting].(float64)
	return x
}

func (c comparison) hasBolt() bool { return c.Setting["bbolt"] == true }

func (c comparison) describeLog() (string, error) {
	var text string
	switch disk := fmt.Sprint(c.Setting["disk"]); disk {
	case bench.DiskNone:
		text = "memory"
	case bench.DiskReal:
		text = "disk"
	default:
		model, err := slowdisk.ParseModel(disk)
		if err != nil {
			return "", err
		}
		text = fmt.Sprintf("%s %v ms", model.Kind, measure.Millis(model.Delay))
	}

	if members := c.number("members"); members != usualMembers {
		text += fmt.Sprintf(", %v members", members)
	}
	if c.hasBolt() {
		text += ", state in bbolt"
	}

	rtt, err := time.ParseDuration(fmt.Sprint(c.Setting["rtt"]))
	if rtt > 0 {
		text += fmt.Sprintf(", RTT %v ms", measure.Millis(rtt))
	}
	return text, err
}

func (c comparison) describeLoad() string {
	words := []string{whole(c.number("in_flight"))}
	if rate := c.number("rate"); rate > 0 {
		words = []string{whole(rate) + "/s (median µs)"}
	}
	if size := c.number("size"); size != usualEntrySize {
		words = append(words, fmt.Sprintf("× %v KiB", size/1024))
	}
	if c.Setting["clients"] == bench.AtFollower {
		words = append(words, "at a follower")
	}
	return strings.Join(words, " ")
}
