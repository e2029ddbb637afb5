package storm

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/simulate"
	"github.com/raftdv/dv/integration/storm/presets"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// Each scenario in testdata/effects states what a fault or a dimension must do in the simulator.
func TestFaultsAndDimensionsHaveTheirEffects(t *testing.T) {
	files, _ := filepath.Glob("testdata/effects/*.yaml")
	if len(files) == 0 {
		t.Fatal("found no scenarios")
	}

	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}

			s := mustParse(t, string(text))
			s.Seeds = sweep.Size(1, s.Seeds)
			sum := summarize(t, s, t.TempDir(), Selection{}, s.Simulate)
			if !sum.Holds() || !sum.Sound() {
				t.Fail()
				sum.Write(t.Output())
			}
		})
	}
}

func TestEveryPresetStrikesSafelyAndDeterministically(t *testing.T) {
	names := slices.DeleteFunc(presets.Names(), func(name string) bool {
		p := presets.Named(name)
		return p.Name != name || simulate.CheckSupported(p.Timeline(5)) != nil
	})
	s := mustParse(t, fmt.Sprintf(`
name: presets
matrix: {transport: [%s], members: 5, fault: [%s]}
warm_up: 500ms
duration: 4100ms
workload: {rate: 20}
seeds: {count: 1}
expect: [missed.max = 0]
`, sweep.Size("dv", "stock, dv"), strings.Join(names, ", ")))

	dirs := []string{t.TempDir(), t.TempDir()}
	for _, dir := range dirs {
		if sum := summarize(t, s, dir, Selection{}, s.Simulate); !sum.Holds() || !sum.Sound() {
			sum.Write(t.Output())
			t.FailNow()
		}
	}
	if !bytes.Equal(results(t, dirs[0]), results(t, dirs[1])) {
		t.Error("two runs have different results")
	}
}
