package logstore

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
)

func key(n int) Key { return Key{0: byte(n >> 8), 1: byte(n)} }

// records returns the records with the keys from first to last.
func records(first, last int, value string) (list []Record) {
	for n := first; n <= last; n++ {
		list = append(list, Record{Key: key(n), Value: bytes.Repeat([]byte(value), 100)})
	}
	return list
}

// write applies updates to the store at path, and returns its contents after it has been reopened.
func write(t *testing.T, path string, updates ...Update) Contents {
	t.Helper()
	s, _, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, u := range updates {
		if err := s.Write(u); err != nil {
			t.Fatal(err)
		}
	}
	s.Close()

	s, c, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	s.Close()
	return c
}

func TestWriteReplacesHeaderAndLaterRecords(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	if c := write(t, path); c.Header != nil || c.Records != nil {
		t.Errorf("a new store holds %+v", c)
	}

	got := write(t, path,
		Update{Header: []byte("old"), Records: records(1, 200, "a")},
		Update{Header: []byte("new"), After: key(50), Records: records(51, 60, "b")},
	)
	want := Contents{Header: []byte("new"), Records: slices.Concat(records(1, 50, "a"), records(51, 60, "b"))}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the store holds %q and %d records, want %q and 60", got.Header, len(got.Records), want.Header)
	}
}

func TestObsoleteRecordsAreDeletedGradually(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	trim := Update{Header: []byte("h"), After: key(200), Obsolete: key(100)}
	if c := write(t, path, Update{Records: records(1, 200, "a")}, trim); len(c.Records) != 200-extraTrims {
		t.Errorf("%d records remain after one write, want %d", len(c.Records), 200-extraTrims)
	}
	if c := write(t, path, trim, trim); !reflect.DeepEqual(c.Records, records(101, 200, "a")) {
		t.Errorf("%d records remain in the end, want the last 100", len(c.Records))
	}
}

func TestSummaryStaysUntilItIsReplaced(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	for _, want := range []string{"first", "second"} {
		got := write(t, path, Update{Summary: []byte(want)}, Update{Records: records(1, 2, "a")})
		if string(got.Summary) != want {
			t.Errorf("the summary is %q, want %q", got.Summary, want)
		}
	}
}

func TestTruncatedFileIsDamaged(t *testing.T) {
	for _, size := range []int64{1, 100, 4096, 5000, 8192, 20_000, 50_000} {
		path := filepath.Join(t.TempDir(), "log")
		write(t, path, Update{Records: records(1, 1000, "a")})
		if err := os.Truncate(path, size); err != nil {
			t.Fatal(err)
		}

		for range 2 { // The first call must not leave the file locked.
			if _, _, err := Open(path); !errors.Is(err, ErrDamaged) {
				t.Errorf("Open() of the first %d bytes = %v, want ErrDamaged", size, err)
			}
		}
	}
}

func TestErrorOfSystemIsNoDamage(t *testing.T) {
	if _, _, err := Open(t.TempDir()); err == nil || errors.Is(err, ErrDamaged) {
		t.Errorf("Open() of a directory = %v, want the system's error", err)
	}
}

func TestOpenStoreIsLocked(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	s, _, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	if _, _, err := Open(path); !errors.Is(err, ErrLocked) {
		t.Errorf("a second Open() = %v, want ErrLocked", err)
	}
}

func TestChangedBitIsHarmlessOrReported(t *testing.T) {
	dir := t.TempDir()
	want := write(t, filepath.Join(dir, "log"),
		Update{Header: []byte("old"), Records: records(1, 100, "a")},
		Update{Header: []byte("new"), After: key(90), Records: records(91, 100, "b")},
	)
	intact, err := os.ReadFile(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}

	const pageStart = 96 // Offsets and counts are at the start of each page.
	r := rand.New(rand.NewPCG(1, 1))
	reported := 0
	for range 300 {
		data := slices.Clone(intact)
		page := r.IntN(min(len(data)/os.Getpagesize(), 24))
		data[page*os.Getpagesize()+r.IntN(pageStart)] ^= 1 << r.IntN(8)

		// A failed Open can leave the file locked.
		f, err := os.CreateTemp(dir, "")
		if err != nil {
			t.Fatal(err)
		}
		f.Write(data)
		f.Close()

		s, got, err := Open(f.Name())
		if err != nil {
			if !errors.Is(err, ErrDamaged) {
				t.Errorf("Open() = %v, want ErrDamaged", err)
			}
			reported++
			continue
		}
		s.Close()

		if !reflect.DeepEqual(got, want) {
			t.Fatalf("damage to page %d yields the header %q and %d records", page, got.Header, len(got.Records))
		}
	}

	if reported == 0 {
		t.Error("the test is ineffective: no damage was reported")
	}
}
