package storm

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/journal"
)

// resultsFile has one line for each simulation (trial) of the experiment. Lines are appended in
// completion order, and sorted by trial number when the run stops.
// realResultsFile holds the results of real processes in the same way.
const (
	resultsFile     = "results.csv"
	realResultsFile = "real.csv"
)

// A store writes results. It is not safe for concurrent use.
type store struct {
	spec    *Spec
	shard   Shard
	path    string
	journal *journal.Journal
	faults  *journal.Journal
	lines   map[uint64]string // lines of the results file, by simulation number
	failed  map[uint64]bool   // the simulations that had failed when the store was opened
	added   bool
}

// A Shard selects every Nth simulation (trial) of an experiment, starting with the Ith, so that
// several machines can share the work. I counts from 1.
type Shard struct{ I, N int }

// next returns the lowest simulation number that is at least i and belongs to the shard.
func (h Shard) next(i uint64) uint64 {
	n, first := uint64(h.N), uint64(h.I-1)
	return i + (n+first-i%n)%n
}

// openStore opens or creates the files of a side in dir. A partial last line from a killed run is
// truncated.
func openStore(s *Spec, h Shard, side Side, dir string) (_ *store, err error) {
	st := &store{spec: s, shard: h, path: side.results(dir), lines: map[uint64]string{}, failed: map[uint64]bool{}}
	header := []byte(line(s.header()))
	st.journal, err = journal.OpenLines(st.path, header, s.checkHeader, s.visitor(func(r *Result) error {
		if h.next(r.Trial) != r.Trial || st.done(r.Trial) {
			return fmt.Errorf("%w: the result of simulation %d belongs to another shard or appears twice", errRow, r.Trial)
		}
		st.lines[r.Trial] = line(s.row(r))
		if r.Failure != "" {
			st.failed[r.Trial] = true
		}
		return nil
	}))
	if _, failedIO := errors.AsType[*os.PathError](err); err != nil && !failedIO {
		err = fmt.Errorf("%w: the file is from another specification, shard or version: use a different directory", err)
	}
	if err != nil {
		return nil, err
	}

	if st.faults, err = s.openFaults(side.faults(dir)); err != nil {
		return nil, errors.Join(err, st.journal.Close())
	}
	return st, nil
}

// done reports whether simulation i has a stored result.
func (st *store) done(i uint64) bool { return st.lines[i] != "" }

// add appends a result.
func (st *store) add(r *Result) error {
	if st.done(r.Trial) || st.shard.next(r.Trial) != r.Trial {
		return fmt.Errorf("cannot store the result of simulation %d: it is a duplicate or belongs to another shard", r.Trial)
	}
	if c, _ := st.spec.trial(r.Trial); len(c.Timeline) > 0 {
		if err := st.faults.Add(trialFaults{Trial: r.Trial, Faults: r.Faults}); err != nil {
			return err
		}
	}

	text := line(st.spec.row(r))
	if err := st.journal.AddLine([]byte(text)); err != nil {
		return err
	}
	st.lines[r.Trial], st.added = text, true
	return nil
}

// close closes the results file and sorts its lines by simulation number.
func (st *store) close() error {
	err := errors.Join(st.journal.Close(), st.faults.Close())
	if err == nil && st.added {
		err = st.spec.writeResults(st.path, st.lines)
	}
	return err
}

// writeResults atomically replaces the file with the given lines, sorted by simulation number.
func (s *Spec) writeResults(name string, lines map[uint64]string) error {
	all := []string{line(s.header())}
	for _, i := range slices.Sorted(maps.Keys(lines)) {
		all = append(all, lines[i])
	}
	if err := os.WriteFile(name+".new", []byte(strings.Join(all, "")), 0o644); err != nil {
		return err
	}
	return os.Rename(name+".new", name)
}

// checkHeader returns an error unless text is the header line that this version writes.
func (s *Spec) checkHeader(text []byte) error {
	if string(text) != line(s.header()) {
		return fmt.Errorf("%w: the CSV header has unexpected columns", errRow)
	}
	return nil
}

// visitor returns a function that parses a line of the results file and passes the result to f.
func (s *Spec) visitor(f func(*Result) error) func([]byte) error {
	return func(text []byte) error {
		r, err := s.parseLine(text)
		if err != nil {
			return err
		}
		return f(&r)
	}
}

func (s *Spec) parseLine(text []byte) (r Result, err error) {
	row, err := csv.NewReader(bytes.NewReader(text)).Read()
	if err != nil {
		return r, err
	}
	return s.parseRow(row)
}

// each calls f for every result in the named file whose parameters match where.
func (s *Spec) each(name string, where map[string]string, f func(*Result)) error {
	in, err := os.Open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	_, err = journal.Read(in, s.checkHeader, s.visitor(func(r *Result) error {
		if c, _ := s.trial(r.Trial); c.Matches(where) {
			f(r)
		}
		return nil
	}))
	if err != nil {
		return fmt.Errorf("%s: %w", in.Name(), err)
	}
	return nil
}

var errNoParts = errors.New("nothing to merge: specify the directories of the shards")

// Merge combines the results from the directories listed in shards and writes them to dir. It
// writes nothing unless every simulation has exactly one result.
func (s *Spec) Merge(dir string, shards []string) error {
	if len(shards) == 0 {
		return errNoParts
	}
	unlock, err := lock(dir)
	if err != nil {
		return err
	}
	defer unlock()
	whole := filepath.Join(dir, resultsFile)
	if _, err := os.Stat(whole); err == nil {
		return fmt.Errorf("%s already exists: remove it, or use a different directory", whole)
	}
	lines := map[uint64]string{}
	var errs []error
	for _, shard := range shards {
		errs = append(errs, s.each(Simulated.results(shard), nil, func(r *Result) {
			if lines[r.Trial] != "" {
				errs = append(errs,
					fmt.Errorf("cannot merge shards: the result of simulation %d is in more than one of %s: specify each shard once",
						r.Trial, strings.Join(shards, ", ")))
			}
			lines[r.Trial] = line(s.row(r))
		}))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for i := range s.Trials() {
		if lines[i] == "" {
			return fmt.Errorf("cannot merge shards: the result of simulation %d is in none of %s: a shard is missing or incomplete",
				i, strings.Join(shards, ", "))
		}
	}
	if err := s.mergeFaults(dir, shards); err != nil {
		return err
	}
	return s.writeResults(whole, lines)
}
