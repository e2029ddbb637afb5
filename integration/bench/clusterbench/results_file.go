package clusterbench

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/rig/journal"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/internal/dev/fingerprint"
)

// resume is like run, but appends each measurement to the file at path, and skips those that the
// file already has. Each plan must have one case, which records one measurement per cluster. The
// duration d of a measurement must be the one with which the file was begun.
func (b *benchmark) resume(ctx context.Context, path string, d time.Duration, report func(measure.Result)) error {
	file, err := openResultsFile(path, d, &b.Programs)
	if err != nil {
		return err
	}

	b.recorded = file
	err = b.run(ctx, report)
	return errors.Join(err, file.close())
}

// resumeRound is like runRound, but starts no cluster if the file has all measurements of the round.
func (b *benchmark) resumeRound(
	ctx context.Context, spec clusterSpec, number int, names []string, c *comparison,
) error {
	key := func(system string) resultKey {
		return resultKey{Case: c.name, Pair: number + 1, System: system}
	}
	missing := func(system string) bool { return b.recorded.get(key(system)) == nil }

	if slices.ContainsFunc(names, missing) {
		measured := map[string]measure.Numbers{}
		record := func(s *system, n measure.Numbers) { measured[s.name] = n }
		err := b.withClusters(ctx, spec, names, func(systems []*system) error {
			return c.measure(ctx, round{number: number, systems: systems, record: record})
		})
		if err != nil {
			return err
		}

		// A measurement enters the file only after its writes have been read back. Otherwise a
		// resumed run would hide a lost write.
		for _, name := range names {
			if err := b.recorded.add(key(name), measured[name]); err != nil {
				return err
			}
		}
	}

	// The file does not record fabrics, so none are reported.
	for _, name := range names {
		c.add(name, "", b.recorded.get(key(name)))
	}
	return nil
}

// A resultsHeader is the first line of a results file. It identifies the configuration.
type resultsHeader struct {
	Seconds   float64 `json:"seconds"`
	DVArgs    string  `json:"dv_args"`
	StockArgs string  `json:"stock_args"`
	// These are the fingerprints of the running program, and of both servers.
	Lab     string `json:"lab"`
	Servers string `json:"servers"`
}

// check returns an error unless line is the encoding of h.
func (h resultsHeader) check(line []byte) error {
	var recorded resultsHeader
	if err := json.Unmarshal(line, &recorded); err != nil {
		return err
	}
	if recorded != h {
		return errors.New("the results were recorded with other binaries or other flags: " +
			"delete the file or choose another one")
	}
	return nil
}

// A resultKey identifies one measurement in a results file.
type resultKey struct {
	Case   string `json:"links"`
	Pair   int    `json:"pair"`
	System string `json:"system"`
}

type resultLine struct {
	resultKey
	Numbers measure.Numbers `json:"numbers"`
}

// A resultsFile holds the measurements completed so far.
type resultsFile struct {
	mu      sync.Mutex // guards all fields, because the systems may be measured concurrently
	journal *journal.Journal
	done    map[resultKey]measure.Numbers
}

// openResultsFile loads a results file and opens it for appending. If path is empty, the results are
// kept only in memory.
func openResultsFile(path string, d time.Duration, p *Programs) (*resultsFile, error) {
	f := &resultsFile{done: map[resultKey]measure.Numbers{}}
	if path == "" {
		return f, nil
	}

	lab, err := fingerprint.Self()
	if err != nil {
		return nil, err
	}
	servers, err := fingerprint.Files(p.Stock, p.DV)
	if err != nil {
		return nil, err
	}
	header := resultsHeader{
		Seconds:   d.Seconds(),
		DVArgs:    strings.Join(p.DVArgs, " "),
		StockArgs: strings.Join(p.StockArgs, " "),
		Lab:       lab,
		Servers:   servers,
	}

	f.journal, err = journal.Open(path, header, header.check, func(text []byte) error {
		var line resultLine
		if err := json.Unmarshal(text, &line); err != nil {
			return err
		}
		f.done[line.resultKey] = line.Numbers
		return nil
	})
	return f, err
}

// get returns a measurement, or nil if the file does not have it.
func (f *resultsFile) get(key resultKey) measure.Numbers {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.done[key]
}

func (f *resultsFile) add(key resultKey, n measure.Numbers) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.done[key] = n
	return f.journal.Add(resultLine{resultKey: key, Numbers: n})
}

func (f *resultsFile) close() error { return f.journal.Close() }
