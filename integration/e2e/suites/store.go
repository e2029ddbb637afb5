package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/journal"
)

// A result is the outcome of one run of one test. It is stored as one line of JSON.
type result struct {
	Time    time.Time `json:"time"`
	Suite   string    `json:"suite"`
	Test    string    `json:"test"` // the test's ID
	Kind    kind      `json:"kind"`
	Key     string    `json:"key"`
	Rerun   int       `json:"rerun,omitempty"` // counted from 1; 0 is the first run
	Outcome outcome   `json:"outcome"`
	Seconds float64   `json:"seconds"`
	Passes  int       `json:"subtests_passed,omitempty"`
	Skips   []string  `json:"subtests_skipped,omitempty"`
	Fails   []string  `json:"subtests_failed,omitempty"`
	Reason  string    `json:"reason,omitempty"`
	Log     string    `json:"log,omitempty"`
	Left    []string  `json:"left,omitempty"`
}

// A store keeps test results in append-only files, one for each suite and build hash (key). Several
// processes that each run a shard of the tests may use the same store.
type store struct{ dir string }

func openStore(dir string) (*store, error) {
	if err := os.MkdirAll(filepath.Join(dir, "logs"), 0o755); err != nil {
		return nil, fmt.Errorf("create results directory: %w: specify another one with --cache", err)
	}
	return &store{dir}, nil
}

func (s *store) path(suite, key string) string {
	return filepath.Join(s.dir, "results", suite, key+".jsonl")
}

// add appends the result r to the store.
func (s *store) add(r result) error {
	path := s.path(r.Suite, r.Key)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	skip := func([]byte) error { return nil }
	j, err := journal.OpenLines(path, nil, skip, skip)
	if err != nil {
		return err
	}
	return errors.Join(j.Add(r), j.Close())
}

// load returns the results that are stored under a key, by test and oldest first. It skips lines that cannot be parsed.
func (s *store) load(suite, key string) (map[string][]result, error) {
	all := map[string][]result{}
	file, err := os.Open(s.path(suite, key))
	if errors.Is(err, fs.ErrNotExist) {
		return all, nil
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	visit := func(line []byte) error {
		var r result
		if json.Unmarshal(line, &r) == nil && r.Key == key {
			all[r.Test] = append(all[r.Test], r)
		}
		return nil
	}
	_, err = journal.Read(file, visit, visit)
	return all, err
}

// logPath returns the file that keeps the output of a failed run.
func (s *store) logPath(r result) string {
	name := strings.NewReplacer("/", "_", " ", "_").Replace(r.Test)
	return filepath.Join(s.dir, "logs", fmt.Sprintf("%s-%s-%s-%s.log", name, r.Kind, r.Key, r.Time.UTC().Format("0102T150405.000")))
}
