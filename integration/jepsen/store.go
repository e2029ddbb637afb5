package jepsen

import (
	"bytes"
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

// The files in a test's directory. The directory also holds the report and a subdirectory for each
// member.
const (
	testFile    = "test.json"
	asRunFile   = "test-as-run.json" // a copy of testFile, which users edit for a replay
	groupFile   = "group.json"       // see Relate
	HistoryFile = "history.jsonl"
	resultsFile = "results.json"
	orderFile   = "order.json"
	runLogFile  = "jepsen.log"
	// latest is the name of the symbolic link to the newest test of a store.
	latest = "latest"
	// timeFormat is the format of directory names. It matches the format that Jepsen uses.
	timeFormat = "20060102T150405.000Z"
)

// A Store is the path of a directory that holds each test in a subdirectory <name>/<time>. Tests
// that one command ran with the same schedule have the same time, unless it was resumed.
type Store string

// Create creates the directory of a test, writes the test's description to it, and returns its
// path.
func (s Store) Create(t *Test, at time.Time) (dir string, err error) {
	within := filepath.Join(t.Name(), at.UTC().Format(timeFormat))
	dir = filepath.Join(string(s), within)
	if err := errors.Join(os.MkdirAll(filepath.Dir(dir), 0o755), os.Mkdir(dir, 0o755)); err != nil {
		return "", fmt.Errorf("create the test's directory: %w", err)
	}
	link := filepath.Join(string(s), latest)
	os.Remove(link)
	// The link is optional. Another command may have created it, or the file system may not support
	// links.
	_ = os.Symlink(within, link)
	return dir, WriteTest(dir, t)
}

// WriteTest writes the description of a test to its directory.
func WriteTest(dir string, t *Test) error {
	return errors.Join(WriteJSON(filepath.Join(dir, asRunFile), t), WriteJSON(filepath.Join(dir, testFile), t))
}

// An Entry is a test in a store. Results is nil if the test has not been checked.
type Entry struct {
	Dir     string
	Test    *Test
	Results *Results
}

// Entries returns all readable tests of the store, newest first.
func (s Store) Entries() (entries []Entry) {
	files, _ := fs.Glob(os.DirFS(string(s)), "*/*/"+testFile) // Glob fails only for a malformed pattern.
	for _, file := range files {
		e := Entry{Dir: filepath.Join(string(s), filepath.Dir(file)), Results: new(Results)}
		var err error
		if e.Test, err = readTestAsRun(e.Dir); err != nil {
			continue
		}
		if ReadJSON(filepath.Join(e.Dir, resultsFile), e.Results) != nil {
			e.Results = nil
		}
		entries = append(entries, e)
	}
	slices.SortStableFunc(entries, func(a, b Entry) int { return cmp.Compare(b.Time(), a.Time()) })
	return entries
}

// Time returns the start time of the test, which is the name of its directory.
func (e Entry) Time() string { return filepath.Base(e.Dir) }

// Path returns the path of the test's directory within its store, with a slash as the separator.
func (e Entry) Path() string { return filepath.Base(filepath.Dir(e.Dir)) + "/" + e.Time() }

func (e Entry) complete() bool { return e.Results != nil && e.Results.Complete }

// Relate makes the reports of checked tests compare them with each other, although their times
// may differ. The tests must have the same seed, and be in the same store.
func Relate(group []Entry) error {
	var paths []string
	for _, e := range group {
		paths = append(paths, e.Path())
	}

	var errs []error
	for _, e := range group {
		errs = append(errs, WriteJSON(filepath.Join(e.Dir, groupFile), paths), writeIndex(e))
	}
	return errors.Join(errs...)
}

// related returns the other complete tests of e's group.
func (e Entry) related() []Entry {
	var paths []string
	explicit := ReadJSON(filepath.Join(e.Dir, groupFile), &paths) == nil
	return slices.DeleteFunc(Store(filepath.Join(e.Dir, "..", "..")).Entries(), func(o Entry) bool {
		inGroup := o.Time() == e.Time() && o.Test.Seed == e.Test.Seed
		if explicit {
			inGroup = slices.Contains(paths, o.Path())
		}
		return !inGroup || !o.complete() || o.Test.Heading() == e.Test.Heading()
	})
}

// FindCompleted returns the newest entry that ran the same test with the same binaries to
// completion.
func (s Store) FindCompleted(t *Test) (Entry, bool) {
	for _, e := range s.Entries() {
		if e.complete() && e.Test.sameAs(t) {
			return e, true
		}
	}
	return Entry{}, false
}

func (t *Test) sameAs(o *Test) bool {
	if t.Command() != o.Command() || !t.hasBinariesOf(o) {
		return false
	}

	// The command of a scenario only names a file, which may have changed.
	sameCluster := t.Transport == o.Transport && t.Members == o.Members && slices.Equal(t.Priorities, o.Priorities)
	sameFaults := reflect.DeepEqual(t.Schedule, o.Schedule) && reflect.DeepEqual(t.Scenario, o.Scenario)
	return sameCluster && sameFaults && t.TimeLimit == o.TimeLimit
}

func (t *Test) hasBinariesOf(o *Test) bool {
	differs := func(transport string) bool {
		return t.Binaries[transport].SHA256 != o.Binaries[transport].SHA256
	}
	return t.Lab == o.Lab && !slices.ContainsFunc(t.Transports(), differs)
}

// ReadTest reads and validates the description of the test in dir.
func ReadTest(dir string) (*Test, error) { return readTest(filepath.Join(dir, testFile)) }

// readTestAsRun is like ReadTest, but ignores edits, so that it describes the history in dir.
func readTestAsRun(dir string) (*Test, error) {
	t, err := readTest(filepath.Join(dir, asRunFile))
	if errors.Is(err, fs.ErrNotExist) {
		return ReadTest(dir)
	}
	return t, err
}

func readTest(path string) (*Test, error) {
	t := new(Test)
	if err := ReadJSON(path, t); err != nil {
		return nil, fmt.Errorf("%w: specify the directory of one test, such as store/%s", err, latest)
	}
	if err := t.Validate(); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return t, nil
}

// ReadJSON decodes a stored file into v. An unknown key is an error, because it may be a setting.
func ReadJSON(path string, v any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(v); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// WriteJSON stores v in a file, indented so that people can read it.
func WriteJSON(path string, v any) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}
