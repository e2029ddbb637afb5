package ordered

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/logstore"
)

// openLogFiles opens the log in dir, without interpreting its contents.
func openLogFiles(t *testing.T, dir string) (*logFiles, logstore.Contents, error) {
	t.Helper()
	store, contents, err := logstore.Open(filepath.Join(dir, logFile))
	mustSucceed(t, err)

	f := &logFiles{store: store, journalPath: filepath.Join(dir, journalFile)}
	t.Cleanup(func() { crash(f) })
	err = f.replay(&contents)
	return f, contents, err
}

// crash closes the files as the end of the process would.
func crash(f *logFiles) {
	f.failed = true
	f.close()
}

// A logModel applies updates one by one, and generates further ones.
type logModel struct {
	logstore.Contents
	base uint64 // the records up to this index are obsolete
	last uint64
}

func indexKey(index uint64) logstore.Key { return logKey(position{view: 1, index: index}) }

// update replaces the records after the given index with n records of the given size.
func (m *logModel) update(r *rand.Rand, after uint64, n, size int) logstore.Update {
	u := logstore.Update{
		Header:   appendUints(nil, logFormat, r.Uint64()),
		After:    indexKey(after),
		Obsolete: indexKey(m.base),
	}
	if r.IntN(8) == 0 {
		u.Summary = appendUints(nil, r.Uint64())
		m.Summary = u.Summary
	}

	m.last = after
	for range n {
		m.last++
		u.Records = append(u.Records, logstore.Record{Key: indexKey(m.last), Value: bytes.Repeat([]byte{byte(r.Int())}, size)})
	}

	m.Header = u.Header
	m.Records = slices.DeleteFunc(slices.Clone(m.Records), func(r logstore.Record) bool { return compareKeys(r.Key, u.After) > 0 })
	m.Records = append(m.Records, u.Records...)
	return u
}

func (m *logModel) randomUpdate(r *rand.Rand) logstore.Update {
	after := m.last
	switch r.IntN(10) {
	case 0: // A conflict replaces the last records.
		after -= min(r.Uint64N(20), m.last-m.base)
	case 1: // The history is trimmed.
		m.base += r.Uint64N(m.last - m.base + 1)
	case 2: // A snapshot replaces the log.
		m.base = m.last + r.Uint64N(5)
		after = m.base
	}

	sizes := []int{1, 300, 5000, journalSectors * sectorSize / 6}
	return m.update(r, after, r.IntN(8), sizes[r.IntN(len(sizes))])
}

// check returns an error unless got equals the model, apart from obsolete records.
func (m *logModel) check(got logstore.Contents) error {
	needed := func(c logstore.Contents) logstore.Contents {
		c.Records = append([]logstore.Record{}, c.Records[len(recordsUpTo(c.Records, indexKey(m.base))):]...)
		return c
	}
	if got, want := needed(got), needed(m.Contents); !reflect.DeepEqual(got, want) {
		return fmt.Errorf("the log has the header %x, the summary %x and %d records, want %x, %x and %d",
			got.Header, got.Summary, len(got.Records), want.Header, want.Summary, len(want.Records))
	}
	return nil
}

func TestLogFilesKeepEveryUpdateAcrossRestarts(t *testing.T) {
	dir := t.TempDir()
	r := rand.New(rand.NewPCG(1, 1))
	var model logModel

	for run := range 16 {
		f, got, err := openLogFiles(t, dir)
		mustSucceed(t, err)
		mustSucceed(t, model.check(got))

		// The short runs end before, while and just after the journal is created.
		writes := run
		if run > 3 {
			writes = r.IntN(60)
		}
		for range writes {
			mustSucceed(t, f.write(model.randomUpdate(r)))
		}

		if run%3 == 0 {
			mustSucceed(t, f.close())
		} else {
			crash(f)
		}
	}
}

func TestSmallUpdatesLeaveTheStoreAloneUntilTheJournalIsFull(t *testing.T) {
	f, _, err := openLogFiles(t, t.TempDir())
	mustSucceed(t, err)
	r := rand.New(rand.NewPCG(1, 1))
	var model logModel

	const writesPerJournal = 16
	const size = journalSectors/writesPerJournal*sectorData - 200
	var stored []int
	for i := range 2 + writesPerJournal + 2 {
		mustSucceed(t, f.write(model.update(r, model.last, 1, size)))
		if len(f.pending.Records) == 0 {
			stored = append(stored, i)
		}
	}

	if want := []int{0, 1, 2 + writesPerJournal}; !slices.Equal(stored, want) {
		t.Errorf("the updates %v went to the store, want %v", stored, want)
	}
}

// A crashedLog is a directory whose journal has two writes, of which the last has lastWriteSectors sectors.
type crashedLog struct {
	dir string
	// These describe the log before and after the last write.
	models   [2]logModel
	journals [2][]byte
	first    int // the first sector of the last write
}

const lastWriteSectors = 3

func newCrashedLog(t *testing.T) *crashedLog {
	c := &crashedLog{dir: t.TempDir()}
	f, _, err := openLogFiles(t, c.dir)
	mustSucceed(t, err)
	defer crash(f)

	// The large update ends an epoch, whose writes lie in the same sectors as those of the next.
	r := rand.New(rand.NewPCG(1, 1))
	const size = (lastWriteSectors - 1) * sectorData
	var model logModel
	for _, size := range []int{1, 1, size, size, size, journalSectors * sectorSize} {
		mustSucceed(t, f.write(model.update(r, model.last, 1, size)))
	}

	for i := range c.models {
		c.first = f.journal.next
		mustSucceed(t, f.write(model.update(r, model.last, 1, size)))
		c.models[i] = model
		c.journals[i], err = os.ReadFile(f.journalPath)
		mustSucceed(t, err)
	}
	return c
}

// readWith returns the log that the directory has with the given journal.
func (c *crashedLog) readWith(t *testing.T, journal []byte) (logstore.Contents, error) {
	mustSucceed(t, os.WriteFile(filepath.Join(c.dir, journalFile), journal, 0o600))
	f, contents, err := openLogFiles(t, c.dir)
	crash(f)
	return contents, err
}

func sectorOf(journal []byte, number int) []byte { return journal[number*sectorSize:][:sectorSize] }

func TestInterruptedWriteToTheJournalIsUndone(t *testing.T) {
	c := newCrashedLog(t)

	const all = 1<<lastWriteSectors - 1
	for written := range all + 1 {
		journal := slices.Clone(c.journals[0])
		for i := range lastWriteSectors {
			if written&(1<<i) != 0 {
				copy(sectorOf(journal, c.first+i), sectorOf(c.journals[1], c.first+i))
			}
		}

		want := &c.models[0]
		if written == all {
			want = &c.models[1]
		}
		got, err := c.readWith(t, journal)
		if err := errors.Join(err, want.check(got)); err != nil {
			t.Errorf("with the sectors %03b written: %v", written, err)
		}
	}
}

func TestDamageToTheJournalIsNotTakenForAnInterruptedWrite(t *testing.T) {
	c := newCrashedLog(t)

	for name, damage := range map[string]func(journal []byte) []byte{
		"changed data in the last write":  func(j []byte) []byte { sectorOf(j, c.first)[100] ^= 1; return j },
		"changed epoch in the last write": func(j []byte) []byte { sectorOf(j, c.first)[4] ^= 2; return j },
		"zeros in the last write":         func(j []byte) []byte { clear(sectorOf(j, c.first+1)); return j },
		"misplaced sector":                func(j []byte) []byte { copy(sectorOf(j, c.first+1), sectorOf(j, c.first)); return j },
		"truncated file":                  func(j []byte) []byte { return j[:c.first*sectorSize] },
		"lost sector of an earlier write": func(j []byte) []byte {
			copy(sectorOf(j, 1), appendSector(nil, 1, sectorLabel{}, nil))
			return j
		},
	} {
		if _, err := c.readWith(t, damage(slices.Clone(c.journals[1]))); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: got the error %v, want ErrDamaged", name, err)
		}
	}

	mustSucceed(t, os.Remove(filepath.Join(c.dir, journalFile)))
	_, _, err := openLogFiles(t, c.dir)
	mustFailWith(t, err, ErrDamaged)
}

// crash stops members, and leaves their directories as they were while the members ran.
func (s *site) crash(ids ...fabric.MemberID) {
	synctest.Wait()
	running := s.t.TempDir()
	mustSucceed(s.t, os.CopyFS(running, os.DirFS(s.root)))

	s.wipe(ids...)
	for _, id := range ids {
		mustSucceed(s.t, os.CopyFS(s.dir(id), os.DirFS(filepath.Join(running, fmt.Sprint(id)))))
	}
}

// storedFormat returns the format of a directory, as every release reads it.
func storedFormat(t *testing.T, dir string) uint64 {
	store, contents, err := logstore.Open(filepath.Join(dir, logFile))
	mustSucceed(t, err)
	defer store.Close()

	dec := newDecoder(contents.Header)
	return dec.Uvarint()
}

func TestGroupContinuesFromJournalsAndClosesWithout(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3)
		s.write(1, 5)
		s.crash(1, 2, 3)
		if got := storedFormat(t, s.dir(1)); got != journalFormat {
			t.Errorf("a crash leaves the format %d, want one that earlier releases refuse", got)
		}

		before := readFiles(t, s.dir(1))
		other := s.config(2)
		other.Dir = s.dir(1)
		mustFailWith(t, Recover(other), ErrDir)
		if !maps.Equal(readFiles(t, s.dir(1)), before) {
			t.Error("another member has changed the directory")
		}

		s.start(1)
		s.start(2)
		s.checkWorking(1, 2)

		s.stop(1)
		if got := storedFormat(t, s.dir(1)); got != logFormat {
			t.Errorf("Close leaves the format %d, want %d", got, logFormat)
		}
		_, err := os.Stat(filepath.Join(s.dir(1), journalFile))
		mustFailWith(t, err, os.ErrNotExist)
	})
}

func TestGroupIsRecoveredFromAJournal(t *testing.T) {
	atSite(t, func(t *testing.T, s *site) {
		s.found(1, 2, 3)
		s.write(1, 5)
		s.crash(1, 2, 3)
		s.recoverFromFirst(s.written)
	})
}
