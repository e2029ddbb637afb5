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
	historyFile = "history.jsonl"
	resultsFile = "results.json"
	orderFile   = "order.json"
	runLogFile  = "jepsen.log"
	// latest is the name of the symbolic link to the newest test of a store.
	latest = "latest"
	// timeFormat is the format of directory names. It matches the format that Jepsen uses.
	timeFormat = "20060102T150405.000Z"
)

// A Store is the path of a directory that holds each test in a subdirectory <name>/<time>. Tests
// that one command ran with the same schedule have the same time.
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
	return dir, WriteJSON(filepath.Join(dir, testFile), t)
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
		if e.Test, err = ReadTest(e.Dir); err != nil {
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

// FindCompleted returns the newest entry that ran the same test with the same binaries to
// completion.
func (s Store) FindCompleted(t *Test) (Entry, bool) {
	for _, e := range s.Entries() {
		if e.Results != nil && e.Results.Complete && e.Test.sameAs(t) {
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
func ReadTest(dir string) (*Test, error) {
	t := new(Test)
	if err := ReadJSON(filepath.Join(dir, testFile), t); err != nil {
		return nil, fmt.Errorf("%w: specify the directory of one test, such as store/%s", err, latest)
	}
	if err := t.Validate(); err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, testFile), err)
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
