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

	"github.com/raftdv/dv/integration/journal"
)

// resultsFile has a line for each trial: as they come while a run goes on, in their order
// when it has ended.
const resultsFile = "results.csv"

// store writes results. It is not for concurrent use.
type store struct {
	spec    *Spec
	shard   Shard
	path    string
	journal *journal.Journal
	lines   map[uint64]string // by trial
	added   bool
}

// A Shard is a part of a run: every N-th trial, beginning with the I-th; I is from 1.
type Shard struct{ I, N int }

// next is the first trial of the shard from i on.
func (h Shard) next(i uint64) uint64 {
	n, first := uint64(h.N), uint64(h.I-1)
	return i + (n+first-i%n)%n
}

// count is how many of the first n trials are of the shard.
func (h Shard) count(n uint64) uint64 { return (n + uint64(h.N) - uint64(h.I)) / uint64(h.N) }

// openStore continues what is in a folder, or begins it. What was being written when a run was
// killed is cut off.
func openStore(s *Spec, h Shard, dir string) (_ *store, err error) {
	st := &store{spec: s, shard: h, path: filepath.Join(dir, resultsFile), lines: map[uint64]string{}}
	st.journal, err = journal.OpenLines(st.path, []byte(line(header())), checkHeader, s.visitor(func(r *Result) error {
		if h.next(r.Trial) != r.Trial || st.done(r.Trial) {
			return fmt.Errorf("%w: trial %d is of another shard, or there twice", errRow, r.Trial)
		}
		st.lines[r.Trial] = line(s.row(r))
		return nil
	}))
	if _, failedIO := errors.AsType[*os.PathError](err); err != nil && !failedIO {
		err = fmt.Errorf("%w: it is of another specification, shard or version: name another folder", err)
	}
	return st, err
}

// done reports whether a trial has a result.
func (st *store) done(i uint64) bool { return st.lines[i] != "" }

// add takes a result.
func (st *store) add(r *Result) error {
	if st.done(r.Trial) || st.shard.next(r.Trial) != r.Trial {
		return fmt.Errorf("trial %d was not asked for", r.Trial)
	}
	text := line(st.spec.row(r))
	if err := st.journal.AddLine([]byte(text)); err != nil {
		return err
	}
	st.lines[r.Trial], st.added = text, true
	return nil
}

// complete reports whether all trials have results.
func (st *store) complete() bool { return uint64(len(st.lines)) == st.shard.count(st.spec.Trials()) }

// close brings the results in order.
func (st *store) close() error {
	err := st.journal.Close()
	if err == nil && st.added {
		err = writeResults(st.path, st.lines)
	}
	return err
}

// writeResults replaces the file by lines in the order of trials.
func writeResults(name string, lines map[uint64]string) error {
	all := []string{line(header())}
	for _, i := range slices.Sorted(maps.Keys(lines)) {
		all = append(all, lines[i])
	}
	if err := os.WriteFile(name+".new", []byte(strings.Join(all, "")), 0o644); err != nil {
		return err
	}
	return os.Rename(name+".new", name)
}

// checkHeader returns an error unless text is the header line that this version writes.
func checkHeader(text []byte) error {
	if string(text) != line(header()) {
		return fmt.Errorf("%w: its columns are others", errRow)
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

// each calls f for the results in a folder whose cells match.
func (s *Spec) each(dir string, where map[string]string, f func(*Result)) error {
	in, err := os.Open(filepath.Join(dir, resultsFile))
	if err != nil {
		return err
	}
	defer in.Close()
	_, err = journal.Read(in, checkHeader, s.visitor(func(r *Result) error {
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

var errNoParts = errors.New("there is nothing to merge: name the folders of the shards")

// Merge makes one run of the shards of a run, each in a folder of its own. All have to be
// there, and complete; else nothing is left but what was there.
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
		return fmt.Errorf("%s is there: name another folder, or remove it", whole)
	}
	lines := map[uint64]string{}
	var errs []error
	for _, shard := range shards {
		errs = append(errs, s.each(shard, nil, func(r *Result) {
			if lines[r.Trial] != "" {
				errs = append(errs, fmt.Errorf("trial %d is in more than one of %s: name each shard once", r.Trial, strings.Join(shards, ", ")))
			}
			lines[r.Trial] = line(s.row(r))
		}))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for i := range s.Trials() {
		if lines[i] == "" {
			return fmt.Errorf("trial %d is in none of %s: a shard is missing or not complete", i, strings.Join(shards, ", "))
		}
	}
	return writeResults(whole, lines)
}
