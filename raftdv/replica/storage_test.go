package replica

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/memdisk"
	"github.com/raftdv/dv/internal/dev/sweep"
)

var errCrash = errors.New("the process has died")

// An image is what a storage holds.
type image struct {
	Term, Commit uint64
	Snapshot     uint64   // its index
	State        string   // in the snapshot
	Entries      []string // after the snapshot
}

func (m image) last() uint64 { return m.Snapshot + uint64(len(m.Entries)) }

func storageConfig(dir string, disk Disk) *Config {
	cfg := Config{ID: 1, SnapshotAfter: 8 << 10, Disk: disk}
	cfg.Dir = dir
	cfg.Network.Logger = slog.New(slog.DiscardHandler)
	return new(cfg.withDefaults())
}

// readImage opens a storage, without repairing it, and returns its contents.
func readImage(t *testing.T, cfg *Config) (*storage, image, error) {
	s, err := openStorage(cfg)
	if err != nil {
		return nil, image{}, err
	}

	hard, _, _ := s.InitialState()
	m := image{Term: hard.GetTerm(), Commit: hard.GetCommit(), Snapshot: s.current.index()}
	if last, _ := s.LastIndex(); last > m.Snapshot {
		entries, err := s.Entries(m.Snapshot+1, last+1, math.MaxUint64)
		must(t, err)
		for _, e := range entries {
			m.Entries = append(m.Entries, string(e.GetData()))
		}
	}

	if m.State, err = readState(t, s); err != nil {
		s.close()
		return nil, image{}, err
	}
	return s, m, nil
}

func readState(t *testing.T, s *storage) (state string, err error) {
	if s.current.id == 0 {
		return "", nil
	}
	source, err := openRestoration(t.Context(), s.disk, s.current.id)
	if err != nil {
		return "", err
	}
	defer source.close()

	err = source.restore(func(r io.Reader) error {
		b, _ := io.ReadAll(r) // The storage must notice an error by itself.
		state = string(b)
		return nil
	})
	return state, err
}

// A script changes a storage as a replica would, and knows what it must hold afterwards.
type script struct {
	*testing.T
	*storage
	want image
}

func newScript(t *testing.T, cfg *Config) *script {
	s, m, err := readImage(t, cfg)
	must(t, err)
	must(t, s.repair())
	return &script{T: t, storage: s, want: m}
}

func (s *script) hardState() *raftpb.HardState {
	return &raftpb.HardState{Term: new(s.want.Term), Commit: new(s.want.Commit)}
}

// write replaces the entries from the index first on.
func (s *script) write(first, commit uint64, data ...string) error {
	s.want.Term++
	s.want.Commit = commit
	s.want.Entries = slices.Concat(s.want.Entries[:first-s.want.Snapshot-1], data)

	rd := &raft.Ready{HardState: s.hardState(), MustSync: true}
	for i, d := range data {
		rd.Entries = append(rd.Entries, &raftpb.Entry{Index: new(first + uint64(i)), Term: new(s.want.Term), Data: []byte(d)})
	}
	return s.save(rd)
}

// takeSnapshot commits the entries up to index without a sync, and replaces them with a snapshot.
func (s *script) takeSnapshot(index uint64, state string) error {
	s.want.Commit = max(s.want.Commit, index)
	must(s.T, s.save(&raft.Ready{HardState: s.hardState()}))
	s.want.Entries = slices.Concat(s.want.Entries[index-s.want.Snapshot:])
	s.want.Snapshot = index
	s.want.State = state

	term, _ := s.Term(index)
	meta := &raftpb.SnapshotMetadata{Index: &index, Term: &term}
	own, err := writeSnapshot(s.Context(), s.disk, meta, func(w io.Writer) error {
		io.WriteString(w, state) // The storage must notice an error by itself.
		return nil
	})
	if err != nil {
		return err
	}
	return s.adopt(own)
}

// receiveSnapshot replaces the whole log with a snapshot from the leader.
func (s *script) receiveSnapshot(index uint64, state string) error {
	s.want = image{Term: s.want.Term + 1, Commit: index, Snapshot: index, State: state}

	meta := &raftpb.SnapshotMetadata{Index: &index, Term: new(s.want.Term)}
	name, err := nodeStorage{storage: s.storage, fail: func(error) {}}.SaveSnapshot(s.Context(), meta, strings.NewReader(state))
	if err != nil {
		return err
	}
	return s.save(&raft.Ready{HardState: s.hardState(), Snapshot: &raftpb.Snapshot{Metadata: meta, Data: name}})
}

// step makes one random change.
func (s *script) step(r *rand.Rand) error {
	between := func(low, high uint64) uint64 { return low + r.Uint64N(high-low+1) }
	text := func() string {
		repeats := []int{1, 10, 40}[r.IntN(3)]
		if r.IntN(20) == 0 {
			repeats = 2500 // It spans blocks.
		}
		return strings.Repeat(fmt.Sprintf("%016x", r.Uint64()), repeats)
	}

	switch n := r.IntN(12); {
	case n == 0:
		return s.receiveSnapshot(between(s.want.Commit+1, s.want.last()+2), text())
	case n == 1 && len(s.want.Entries) > 0:
		return s.takeSnapshot(between(s.want.Snapshot+1, s.want.last()), text())
	default:
		first := between(s.want.Commit+1, s.want.last()+1)
		return s.write(first, between(s.want.Commit, first), []string{text(), text(), text()}[:1+r.IntN(3)]...)
	}
}

// A change that is interrupted may or may not count, but must not vanish once a later process has seen it.
func TestStorageKeepsEveryCompleteChangeThroughCrashes(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	disk := memdisk.New(1)
	cfg := storageConfig(t.TempDir(), disk)

	var before, after image
	for crash := range sweep.Size(150, 2000) {
		s, got, err := readImage(t, cfg)
		if err != nil {
			t.Fatalf("after crash %d: %v", crash, err)
		}
		if !cmp.Equal(got, before) && !cmp.Equal(got, after) {
			t.Fatalf("after crash %d, the storage differs from its last complete change:\n%.2000s", crash, cmp.Diff(before, got))
		}

		disk.FailAfter(r.IntN(1+r.IntN(40)), errCrash)
		if err = s.repair(); err == nil {
			script := script{T: t, storage: s, want: got}
			for err == nil {
				before = script.want
				err = script.step(r)
			}
			after = script.want
		}
		if !errors.Is(err, errCrash) {
			t.Fatalf("before crash %d: %v", crash+1, err)
		}
		s.close()

		if r.IntN(2) == 0 {
			disk.CutPower([]float64{0, 0.5, 0.9}[r.IntN(3)])
		} else {
			disk.Restart()
		}
	}
}

// requireImage reads the directory, which must hold want.
func requireImage(t *testing.T, cfg *Config, want image) {
	t.Helper()
	s, got, err := readImage(t, cfg)
	must(t, err)
	must(t, s.close())
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("the storage differs (-want +got):\n%.2000s", diff)
	}
}

// A process that is killed leaves its last write in the cache, where the next one finds it.
func TestRecordThatStartHasFoundSurvivesPowerCut(t *testing.T) {
	const callsPerWrite = 5 // to create a segment, write, pad, sync, and sync its name
	for seed := range uint64(4 * callsPerWrite) {
		disk := memdisk.New(seed)
		cfg := storageConfig(t.TempDir(), disk)
		s := newScript(t, cfg)
		disk.FailAfter(int(seed%callsPerWrite), errCrash)
		wantError(t, s.write(1, 0, "a"), errCrash, false)
		s.close()

		disk.Restart()
		s = newScript(t, cfg)
		must(t, s.close())
		disk.CutPower(0)
		requireImage(t, cfg, s.want)
	}
}

func TestEntriesThatWereReplacedBelowSnapshotDoNotReturn(t *testing.T) {
	cfg := storageConfig(t.TempDir(), memdisk.New(1))
	s := newScript(t, cfg)
	must(t, s.write(1, 0, "a", "b", "c", "d"))
	must(t, s.write(2, 0, "B"))
	must(t, s.takeSnapshot(2, "aB"))
	must(t, s.close())
	requireImage(t, cfg, image{Term: 2, Commit: 2, Snapshot: 2, State: "aB"})
}

func TestCommitIndexIsSyncedOnlyBeforeChangeOfMembers(t *testing.T) {
	for typ, want := range map[raftpb.EntryType]uint64{raftpb.EntryNormal: 0, raftpb.EntryConfChange: 1} {
		cfg := storageConfig(t.TempDir(), memdisk.New(1))
		s := newScript(t, cfg)
		must(t, s.write(1, 0, "a"))

		// The commit index may come in an earlier Ready than the entry.
		s.want.Commit = 1
		must(t, s.save(&raft.Ready{HardState: s.hardState()}))
		rd := &raft.Ready{CommittedEntries: []*raftpb.Entry{{Index: proto.Uint64(1), Type: &typ}}}
		if early := appliesBeforeWrite(rd); early != 1-int(want) {
			t.Errorf("%d entries of type %v are applied before the write", early, typ)
		}
		must(t, s.save(rd))
		must(t, s.close())
		requireImage(t, cfg, image{Term: 1, Commit: want, Entries: []string{"a"}})
	}
}

// A directory is a copy of the files in a Config.Dir.
type directory map[string][]byte

func readDirectory(t *testing.T, dir string) directory {
	entries, err := os.ReadDir(dir)
	must(t, err)
	d := directory{}
	for _, e := range entries {
		if !e.IsDir() {
			d[e.Name()], err = os.ReadFile(filepath.Join(dir, e.Name()))
			must(t, err)
		}
	}
	return d
}

// with returns a copy of d in which the file name has another content, or is missing if that is nil.
func (d directory) with(name string, content []byte) directory {
	d = maps.Clone(d)
	d[name] = content
	if content == nil {
		delete(d, name)
	}
	return d
}

func (d directory) writeTo(t *testing.T, dir string) {
	for name := range readDirectory(t, dir) {
		must(t, os.Remove(filepath.Join(dir, name)))
	}
	for name, content := range d {
		must(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
}

func TestDamageIsRefusedByNameUnlessItCanBeTornWrite(t *testing.T) {
	dir := t.TempDir()
	cfg := storageConfig(dir, nil)
	var s *script
	var beforeLast image
	var lastOffset int64
	for segment := range uint64(3) {
		s = newScript(t, cfg)
		for i := range uint64(3) {
			must(t, s.write(3*segment+i+1, s.want.Commit, "entry"))
		}
		if segment == 0 {
			must(t, s.takeSnapshot(1, "state"))
		}
		if segment < 2 {
			must(t, s.close())
		}
	}
	beforeLast, lastOffset = s.want, s.log.records.Size()
	must(t, s.write(10, s.want.Commit, "last"))
	crashed := readDirectory(t, dir)
	must(t, s.close())
	closed := readDirectory(t, dir)
	lastSegment := segmentName(s.log.segments[2].first)

	refused := func(what string, d directory, name string) {
		t.Helper()
		d.writeTo(t, dir)
		s, _, err := readImage(t, cfg)
		if err == nil {
			s.close()
		}
		if !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: got %v, want ErrDamaged for %s", what, err, name)
		}
	}

	for name, content := range closed {
		if strings.HasPrefix(name, "dv-") && name != labelFile {
			continue
		}
		used := len(bytes.TrimRight(content, "\x00"))
		refused("missing file", crashed.with(name, nil), name)
		for at := 0; at < used; at += sweep.Size(29, 1) {
			refused(fmt.Sprint("cut at ", at), closed.with(name, content[:at]), name)
			if name == labelFile {
				continue
			}

			flipped := slices.Clone(content)
			flipped[at] ^= 0x10
			refused(fmt.Sprint("flip at ", at), closed.with(name, flipped), name)
			if name != lastSegment || int64(at) < lastOffset {
				refused(fmt.Sprint("flip after a crash at ", at), crashed.with(name, flipped), name)
			} else {
				torn := slices.Clone(content)
				clear(torn[at:])
				crashed.with(name, torn).writeTo(t, dir)
				requireImage(t, cfg, beforeLast)
			}
		}
	}
	refused("label of another log", closed.with(labelFile, []byte(`{"version":1,"mark":7}`)), labelFile)
}

func TestDamageIsNoticedIfBlockSplitsStampOfLastRecord(t *testing.T) {
	const blockSize = 32 << 10
	for gap := int64(8); gap < 48; gap += sweep.Size[int64](9, 1) {
		disk := memdisk.New(1)
		cfg := storageConfig(t.TempDir(), disk)
		cfg.SnapshotAfter = 1 << 20
		s := newScript(t, cfg)

		// The third record ends gap bytes before the block does.
		filler := strings.Repeat("x", 200)
		must(t, s.write(1, 0, filler))
		overhead := s.log.records.Size() - int64(len(filler))
		must(t, s.write(2, 0, strings.Repeat("x", 32000)))
		third := s.log.records.Size()
		must(t, s.write(3, 0, strings.Repeat("x", int(blockSize-gap-third-overhead))))
		if got := blockSize - s.log.records.Size(); got != gap {
			t.Fatalf("the record ends %d bytes before the block, want %d", got, gap)
		}
		must(t, s.write(4, 0, "last"))

		s.log.file.WriteAt([]byte("damage"), third+100)
		disk.FailAfter(0, errCrash)
		s.close()
		disk.Restart()
		if _, _, err := readImage(t, cfg); !errors.Is(err, ErrDamaged) {
			t.Errorf("with a gap of %d bytes: got %v, want ErrDamaged", gap, err)
		}
	}
}
