package main

import (
	"fmt"
	"maps"
	"math"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// unfinished stands for the rounds of an election that outlasted its trial. The plot shows them as ∞, and the table
// as a lower bound.
const unfinished = math.MaxInt

// plottedRounds returns the highest point of each system at each loss rate, over all panels of lossPlot.
func plottedRounds(svg string) map[string]int {
	systems := map[string]string{"stock": "etcd", "dv": "etcd-dv"}

	most := map[string]int{}
	for _, point := range regexp.MustCompile(`(\w+), simulated at ([\d.]+): (\d+|∞)`).FindAllStringSubmatch(svg, -1) {
		key := systems[point[1]] + " at " + point[2]
		rounds := unfinished
		if point[3] != "∞" {
			rounds, _ = strconv.Atoi(point[3])
		}
		most[key] = max(most[key], rounds)
	}
	return most
}

// tabulatedRounds returns the rounds in the block "loss" of a page, with the keys of plottedRounds.
func tabulatedRounds(t *testing.T, page string) map[string]int {
	_, block, _ := strings.Cut(page, markerPrefix+"loss -->")
	block, _, _ = strings.Cut(block, endMarker)

	var losses []string
	most := map[string]int{}
	for line := range strings.Lines(block) {
		cells := strings.Split(strings.Trim(line, "| \n"), " | ")
		if losses == nil && len(cells) > 1 {
			losses = cells
			continue
		}

		if strings.HasPrefix(cells[0], "given up") {
			continue
		}

		for i := 1; i < len(cells); i++ {
			var rounds int
			if strings.HasPrefix(cells[i], "≥") {
				rounds = unfinished
			} else if _, err := fmt.Sscan(cells[i], &rounds); err != nil {
				t.Fatalf("the cell %q does not begin with its rounds: %v", cells[i], err)
			}
			most[cells[0]+" at "+losses[i]] = rounds
		}
	}
	return most
}

func TestPublishedTableAndPlotOfLossAgree(t *testing.T) {
	t.Chdir("../../..")
	table := tabulatedRounds(t, read(t, electionsPage))
	svg := read(t, lossPlot)

	if plot := plottedRounds(svg); len(plot) == 0 || !maps.Equal(table, plot) {
		t.Errorf("the table has the rounds %v, but the plot has %v: run make measure ONLY=simulated", table, plot)
	}
	for _, point := range []string{"dv, simulated at 0: 99", "dv, simulated at 0: ∞"} {
		if maps.Equal(table, plottedRounds(svg+point)) {
			t.Errorf("the table lacks the point %q, but that was not noticed", point)
		}
	}
}
