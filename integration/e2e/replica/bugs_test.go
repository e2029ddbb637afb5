package replica

import (
	"bytes"
	"context"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/replica"
)

// A bug is planted in a run by the fields that are not nil.
type bug struct {
	disk          func(replica.Disk) replica.Disk
	machine       func(durable) replica.DurableMachine[int]
	proposeInTerm func(ctx context.Context, m *member, term uint64, command []byte) (int, error)
	backup        func(ctx context.Context, m *member, w io.Writer) error
}

// maxAttempts limits how often a fault is injected to reveal a bug. The first few usually do.
const maxAttempts = 100

// wantViolation repeats a fault until the ledger has a violation of the given kind, and fails the test if it has none.
func wantViolation(t *testing.T, kind string, s setup, fault func(*run)) {
	s.chances = []float64{0}
	isFound := func(r *run) bool {
		return slices.ContainsFunc(r.ledger.check(), func(v string) bool { return strings.HasPrefix(v, kind) })
	}

	r := execute(t, s, func(r *run) {
		for attempt := 0; attempt < maxAttempts && !isFound(r); attempt++ {
			fault(r)
			r.settle()
		}
	})
	if !t.Failed() && !isFound(r) {
		t.Errorf("no violation says %q; the ledger has %q", kind, r.ledger.check())
	}
}

// A lazyDisk has a planted bug: it ignores the syncs of a file after the first.
type lazyDisk struct{ replica.Disk }

func (d lazyDisk) Create(name string) (replica.File, error) {
	f, err := d.Disk.Create(name)
	return &lazyFile{File: f}, err
}

type lazyFile struct {
	replica.File
	synced bool
}

func (f *lazyFile) Sync() error {
	if f.synced {
		return nil
	}
	f.synced = true
	return f.File.Sync()
}

// With more members, more segments, a backup or a partial loss, a replica would notice the bug before the checker.
func TestMissingSyncMakesHistoryNonlinearizable(t *testing.T) {
	s := setup{founders: 1, chances: []float64{0}, noBackups: true}
	s.bug.disk = func(d replica.Disk) replica.Disk { return lazyDisk{d} }
	r := execute(t, s, func(r *run) { r.crash(true, 1) })
	if !t.Failed() && !slices.Contains(r.violations(), notLinearizable) {
		t.Error("the history is linearizable")
	}
}

// A splitMachine has a planted bug: it stores its position in a transaction after that of its data.
type splitMachine struct{ durable }

func (m splitMachine) Commit(position []byte) error {
	if err := m.durable.Commit(m.db.Position); err != nil {
		return err
	}
	return m.durable.Commit(position)
}

func TestPositionApartFromDataIsCaught(t *testing.T) {
	s := setup{founders: 1, durable: true}
	s.bug.machine = func(d durable) replica.DurableMachine[int] { return splitMachine{d} }

	wantViolation(t, statesDiffer, s, func(r *run) {
		r.databases[1].dieIn("Commit", r.rand.IntN(4))
		time.Sleep(100 * time.Millisecond)
		r.halt(false, 1)
		r.start(1)
	})
}

// A hastyMachine has a planted bug: the position that it stores is one command ahead of its data.
type hastyMachine struct {
	durable
	earlier state // before the last command
}

func (m *hastyMachine) Apply(index uint64, command []byte) (int, error) {
	m.earlier = m.clone()
	return m.durable.Apply(index, command)
}

func (m *hastyMachine) Commit(position []byte) error {
	return durable{registers: &registers{state: m.earlier}, db: m.db}.Commit(position)
}

func TestPositionAheadOfDataIsCaught(t *testing.T) {
	s := setup{founders: 3, durable: true}
	s.bug.machine = func(d durable) replica.DurableMachine[int] { return &hastyMachine{durable: d, earlier: d.clone()} }
	wantViolation(t, statesDiffer, s, func(r *run) { r.crash(true, 1) })
}

// A trustingMachine has a planted bug: it skips a restore that a crash has interrupted.
type trustingMachine struct {
	durable
	isRestoring *bool // survives a crash
}

func (m trustingMachine) Restore(from io.Reader) error {
	if *m.isRestoring {
		*m.isRestoring = false
		return nil
	}

	err := m.durable.Restore(from)
	*m.isRestoring = err != nil
	return err
}

func TestRestoreThatIsNotRepeatedIsCaught(t *testing.T) {
	isRestoring := map[*database]*bool{}
	s := setup{founders: 3, snapshotAfter: 3 << 10, durable: true}
	s.bug.machine = func(d durable) replica.DurableMachine[int] {
		if isRestoring[d.db] == nil {
			isRestoring[d.db] = new(bool)
		}
		return trustingMachine{durable: d, isRestoring: isRestoring[d.db]}
	}

	wantViolation(t, statesDiffer, s, func(r *run) { r.start(r.dieInRestore(0)) })
}

func TestConfinementThatOnlyChecksBeforeProposingIsCaught(t *testing.T) {
	s := setup{founders: 3}
	s.bug.proposeInTerm = func(ctx context.Context, m *member, term uint64, command []byte) (int, error) {
		check, cancel := context.WithTimeout(ctx, time.Millisecond)
		defer cancel()
		if _, current, err := m.Lead(check); err != nil || current != term {
			return 0, raftdv.ErrNotLeader
		}
		return m.Propose(ctx, command)
	}
	wantViolation(t, termsOverlap, s, (*run).depose)
}

func TestRefusalOfCommandThatMayBeCommittedIsCaught(t *testing.T) {
	s := setup{founders: 1}
	s.bug.proposeInTerm = func(ctx context.Context, m *member, term uint64, command []byte) (int, error) {
		ctx, cancel := context.WithTimeout(ctx, time.Microsecond)
		defer cancel()
		previous, err := m.ProposeInTerm(ctx, term, command)
		if err != nil {
			return 0, raftdv.ErrNotLeader
		}
		return previous, nil
	}
	wantViolation(t, refusedApplied, s, func(*run) {})
}

func TestCommandThatIsProposedTwiceIsCaught(t *testing.T) {
	s := setup{founders: 1}
	s.bug.proposeInTerm = func(ctx context.Context, m *member, term uint64, command []byte) (int, error) {
		m.ProposeInTerm(ctx, term, command)
		return m.ProposeInTerm(ctx, term, command)
	}
	wantViolation(t, appliedTwice, s, func(*run) {})
}

func TestBackupThatIsReusedIsCaught(t *testing.T) {
	var first bytes.Buffer
	s := setup{founders: 1}
	s.bug.backup = func(ctx context.Context, m *member, w io.Writer) error {
		if first.Len() == 0 {
			if err := m.Backup(ctx, &first); err != nil {
				first.Reset()
				return err
			}
		}
		_, err := w.Write(first.Bytes())
		return err
	}
	wantViolation(t, backupIsStale, s, func(*run) {})
}
