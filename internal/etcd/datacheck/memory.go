package datacheck

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"

	"go.uber.org/zap"

	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/format"
	"github.com/raftdv/dv/internal/core/datacheck"
)

const memoryVersion = 1

// A memory is what a member must know about its data after a restart, which computes all hashes anew.
type memory struct {
	Version int `json:"version"`

	OutvotedAt          uint64          `json:"outvoted_at,omitempty"`
	DamageConfirmed     bool            `json:"damage_confirmed,omitempty"`
	DivergenceOverruled bool            `json:"divergence_overruled,omitempty"`
	DamageOverruled     bool            `json:"damage_overruled,omitempty"`
	Damaged             []damagedRecord `json:"damaged,omitempty"`
	// Listed repeats datacheck.Verdict.Listed, because a restart can complete the installation of a snapshot.
	Listed []damagedRecord `json:"listed,omitempty"`
}

// A damagedRecord is the stored form of a datacheck.Record.
type damagedRecord struct {
	Main  int64  `json:"revision"`
	Sub   int64  `json:"sub_revision"`
	Key   []byte `json:"key"`
	Want  uint64 `json:"written_hash"`
	Found uint64 `json:"found_hash"`
}

func newMemory(s datacheck.Standing, o datacheck.Overruled, damaged, listed []datacheck.Record) memory {
	return memory{
		Version:             memoryVersion,
		OutvotedAt:          s.OutvotedAt,
		DamageConfirmed:     s.DamageConfirmed,
		DivergenceOverruled: o.Divergence,
		DamageOverruled:     o.Damage,
		Damaged:             storedRecords(damaged),
		Listed:              storedRecords(listed),
	}
}

func storedRecords(records []datacheck.Record) (stored []damagedRecord) {
	for _, r := range records {
		stored = append(stored, damagedRecord{r.Main, r.Sub, []byte(r.Key), r.Want, r.Found})
	}
	return stored
}

func (m *memory) standing() datacheck.Standing {
	return datacheck.Standing{OutvotedAt: m.OutvotedAt, DamageConfirmed: m.DamageConfirmed}
}

func (m *memory) overruled() datacheck.Overruled {
	return datacheck.Overruled{Divergence: m.DivergenceOverruled, Damage: m.DamageOverruled}
}

// damaged returns the records that the database may hold in their damaged form.
func (m *memory) damaged() (records []datacheck.Record) {
	for _, r := range slices.Concat(m.Damaged, m.Listed) {
		records = append(records, datacheck.Record{Main: r.Main, Sub: r.Sub, Key: string(r.Key), Want: r.Want, Found: r.Found})
	}
	return records
}

// encode returns the content of the file, or nil if there is nothing to remember.
func (m *memory) encode() []byte {
	if !m.standing().Unfit() && m.overruled() == (datacheck.Overruled{}) && len(m.Damaged)+len(m.Listed) == 0 {
		return nil
	}
	content, _ := json.Marshal(m) // All fields can be encoded.
	return append(content, '\n')
}

// A memoryFile stores a memory. The file of a sound member does not exist.
type memoryFile struct {
	path string

	mu      sync.Mutex // guards the fields below, and is held during a write
	content []byte     // nil if the file does not exist
	foreign bool       // the file has a later format, and must stay as it is
}

// load reads the file. A member whose file is unusable starts without findings, and makes them anew.
func (f *memoryFile) load(lg *zap.Logger) memory {
	content, err := os.ReadFile(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return memory{}
	}

	var m memory
	if err == nil {
		f.content = content
		m, err = decodeMemory(content)
	}
	if err != nil {
		f.foreign = errors.Is(err, format.ErrLater)
		lg.Warn("ignoring the data check's earlier findings; "+
			"check with 'raftdv status' that this member's data equals its peers'",
			zap.String("path", f.path), zap.Error(err))
		return memory{}
	}
	return m
}

func decodeMemory(content []byte) (m memory, err error) {
	if err := format.CheckJSON(content, memoryVersion); err != nil {
		return m, err
	}
	if err := json.Unmarshal(content, &m); err != nil {
		return m, err
	}
	if m.Version != memoryVersion {
		return m, errors.New("the file has no format version")
	}
	return m, nil
}

// ForgetOutvoted removes from a Config.FindingsFile that the member was outvoted, and keeps all else. That finding
// ends only when the log has passed its index, so it must not outlive the log. No Monitor may be using the file.
func ForgetOutvoted(path string) error {
	f := memoryFile{path: path}
	m := f.load(zap.NewNop()) // The monitor reports an unusable file.
	if m.OutvotedAt == 0 {
		return nil
	}

	m.OutvotedAt = 0
	return f.save(func() memory { return m })
}

// save brings the file up to date. It calls current once earlier calls have finished, so the newest result wins.
func (f *memoryFile) save(current func() memory) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	m := current()
	content := m.encode()

	var err error
	switch {
	case bytes.Equal(content, f.content) || (f.foreign && content == nil):
		return nil
	case f.foreign:
		return fmt.Errorf("%w: delete %s unless you return to that release", format.ErrLater, f.path)
	case content == nil:
		if err = durable.Remove(f.path); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	default:
		err = durable.Write(f.path, content)
	}

	if err == nil {
		f.content = content
	}
	return err
}

func (f *memoryFile) exists() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.content != nil
}
