package jepsen

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"time"
)

// The files of a test's folder, beside those of the report and a folder for each member.
const (
	testFile    = "test.json"
	historyFile = "history.jsonl"
	resultsFile = "results.json"
	runLogFile  = "jepsen.log"
	// latest links to the newest test of a store.
	latest = "latest"
	// timeFormat names folders, as Jepsen's.
	timeFormat = "20060102T150405.000Z"
)

// A Store is a folder with a folder for each test: <name>/<time>. Tests with the same schedule that one command has
// run have the same time.
type Store string

// Create makes the folder of a test.
func (s Store) Create(t *Test, at time.Time) (dir string, err error) {
	within := filepath.Join(t.Name(), at.UTC().Format(timeFormat))
	dir = filepath.Join(string(s), within)
	if err := errors.Join(os.MkdirAll(filepath.Dir(dir), 0o755), os.Mkdir(dir, 0o755)); err != nil {
		return "", fmt.Errorf("store: %w", err)
	}
	link := filepath.Join(string(s), latest)
	os.Remove(link)
	_ = os.Symlink(within, link) // another command was as fast, or the file system has no links
	return dir, writeJSON(filepath.Join(dir, testFile), t)
}

// An Entry is a test in a store. Results is nil if it was not checked.
type Entry struct {
	Dir     string
	Test    *Test
	Results *Results
}

// Entries returns the tests that can be read, the newest first.
func (s Store) Entries() (entries []Entry) {
	files, _ := fs.Glob(os.DirFS(string(s)), "*/*/"+testFile) // fails for a bad pattern only
	for _, file := range files {
		e := Entry{Dir: filepath.Join(string(s), filepath.Dir(file)), Results: new(Results)}
		var err error
		if e.Test, err = ReadTest(e.Dir); err != nil {
			continue
		}
		if readJSON(filepath.Join(e.Dir, resultsFile), e.Results) != nil {
			e.Results = nil
		}
		entries = append(entries, e)
	}
	slices.SortStableFunc(entries, func(a, b Entry) int { return cmp.Compare(b.Time(), a.Time()) })
	return entries
}

// Time is the name of the entry's folder.
func (e Entry) Time() string { return filepath.Base(e.Dir) }

// FindCompleted returns the newest entry of the same test, with the same programs, that ran to its end.
func (s Store) FindCompleted(t *Test) (Entry, bool) {
	for _, e := range s.Entries() {
		if e.Results != nil && e.Results.Complete && e.Test.sameAs(t) {
			return e, true
		}
	}
	return Entry{}, false
}

func (t *Test) sameAs(o *Test) bool {
	differs := func(transport string) bool {
		// A test of stock etcd is a reference for any etcd-dv, although the nemesis swap runs one in it.
		return t.Binaries[transport].SHA256 != o.Binaries[transport].SHA256 && (transport == Stock || t.Transport == DV)
	}
	return t.Command() == o.Command() && reflect.DeepEqual(t.Schedule, o.Schedule) && !slices.ContainsFunc(t.Transports(), differs)
}

// ReadTest reads the test of a folder.
func ReadTest(dir string) (*Test, error) {
	t := new(Test)
	if err := readJSON(filepath.Join(dir, testFile), t); err != nil {
		return nil, fmt.Errorf("%w: name the folder of one test, such as store/%s", err, latest)
	}
	if err := t.Validate(); err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, testFile), err)
	}
	return t, nil
}

func readJSON(path string, v any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, v); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

func writeJSON(path string, v any) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}
