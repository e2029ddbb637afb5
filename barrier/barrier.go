package barrier

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/network"
)

const (
	// maxConfirm limits how long Close waits for the parties to reach stageClosed once all have called
	// it. A party that fails at that point cannot return to the run, so waiting for a restart is useless.
	maxConfirm = 5 * time.Second
	// maxLinger limits how long Close waits for the parties to reach stageDone. Nobody can acknowledge
	// the last row of an exchange, so it may never come.
	maxLinger = 2 * time.Second
)

// noPhase stands for the waits of Close where a phase is expected.
const noPhase = 0

// A Barrier is one party's end of a barrier. It is safe for concurrent use. It counts processes and
// not goroutines, so the first goroutine that arrives at a phase does so for the whole party.
type Barrier struct {
	others []fabric.MemberID

	// publishMu guards port and row, and so keeps the versions of the row in order. It is acquired
	// before mu.
	publishMu sync.Mutex
	port      fabric.Port // set once, by Open; only the handler can see nil
	row       fabric.Row  // the latest that the port has accepted

	mu      sync.Mutex // guards the fields below
	table   *table
	changed chans.Broadcast // woken when the table changes
}

// Open starts a party at phase 0, and connects it to the others in the background. It fails if cfg is
// invalid or the port cannot be opened, for example because the party's address is in use.
func Open(cfg Config) (*Barrier, error) {
	if err := cfg.Validate(); err != nil {
		if cfg.Network.Listener != nil {
			cfg.Network.Listener.Close()
		}
		return nil, err
	}
	network.WarnAboutTLS(network.Config(cfg.Network))

	// The mesh also accepts a lower incarnation than before, so the clock may have been set back.
	incarnation := uint64(fabric.NewLocalClock().Now().Nanos)
	process := nonce(rand.Uint64() | 1)
	b := &Barrier{
		others: slices.DeleteFunc(cfg.parties(), func(id fabric.MemberID) bool { return id == cfg.ID }),
		row:    fabric.Row{Owner: cfg.ID, Incarnation: incarnation},
		table:  newTable(cfg.ID, process, cfg.parties()),
	}

	port, err := cfg.openPort(handler{barrier: b}, incarnation)
	if err != nil {
		return nil, fmt.Errorf("barrier: open the port: %w", err)
	}

	b.publishMu.Lock()
	b.port = port
	b.publishMu.Unlock()

	if err := b.publish(); err != nil {
		return nil, errors.Join(err, port.Close())
	}
	return b, nil
}

// Arrive announces that this party has reached a phase, and with it all earlier ones. It does not
// block, so the party can do other work before it calls Wait. Arriving again at the same or an
// earlier phase has no effect. Arrive fails if phase is less than 1, with ErrClosed, or if the port
// fails.
func (b *Barrier) Arrive(phase int64) error {
	if phase < 1 {
		return fmt.Errorf("barrier: cannot arrive at phase %d: number the phases from 1", phase)
	}
	return b.announce(func(t *table) { t.arrive(phase) })
}

// Passed returns the highest phase at which all parties, including this one, are known to have
// arrived, or 0 if there is none. It does not block, and its result never decreases.
func (b *Barrier) Passed() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.table.passed()
}

// Wait arrives at a phase like Arrive, and then blocks until all parties have arrived at it.
//
// If ctx is done first, Wait returns a [*WaitError] that names the missing parties. The arrival
// remains in force, and Wait can be called again. If Close is called first, Wait returns ErrClosed.
//
// If another party has called Close without arriving at the phase, Wait returns at once with a
// WaitError that wraps [ErrAbandoned]. It does so until a new process of that party has been heard.
//
// With a context that is done already, Wait does not block. Only then can it be used on a port of
// package fabric/sim, whose time does not advance during a call.
func (b *Barrier) Wait(ctx context.Context, phase int64) error {
	if err := b.Arrive(phase); err != nil {
		return err
	}
	return b.await(ctx, phase, b.table.isBehind(phase))
}

// Close waits until all parties have called Close, like MPI_Finalize, and then closes the port. A
// process must call it before it exits, or the others may never hear its last arrival.
//
// A nil result means that every party has confirmed the end of the run, so that none of these processes
// can count for the next run on the same addresses. If ctx is done first, or if a party has not
// confirmed 5 seconds after all have called Close, Close closes the port anyway, and returns a
// [*WaitError] that names the missing parties. The phases that have passed remain valid, but the next
// run must wait until all processes of this one have ended, or use another Network.ClusterID.
//
// Pass a context that is done already to close at once. Give ctx a deadline if a party may have failed,
// or may be cut off at the last moment. Later calls return ErrClosed.
func (b *Barrier) Close(ctx context.Context) error {
	err := b.announce(func(t *table) { t.enter(stageClosing) })
	if errors.Is(err, ErrClosed) {
		return err
	}
	if err == nil {
		err = b.finish(ctx)
	}
	return errors.Join(err, b.port.Close())
}

// finish takes a party that has announced stageClosing through the remaining steps. See table.
func (b *Barrier) finish(ctx context.Context) error {
	if err := b.await(ctx, noPhase, b.table.isBefore(stageClosing)); err != nil {
		return err
	}

	if err := b.step(ctx, stageClosed, maxConfirm, b.table.isBefore(stageClosed)); err != nil {
		return err
	}

	_ = b.step(ctx, stageDone, maxLinger, b.table.isListening) // The run has ended in any case.
	return nil
}

// step announces a stage, and then waits for a limited time until no party meets the condition.
func (b *Barrier) step(ctx context.Context, s stage, limit time.Duration, awaited condition) error {
	b.update(func(t *table) { t.enter(s) })
	if err := b.publish(); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return b.await(ctx, noPhase, awaited)
}

// announce applies a change of the local party to the table and publishes it, unless Close has been
// called.
func (b *Barrier) announce(change func(*table)) error {
	open := false
	b.update(func(t *table) {
		open = t.stage() == stageOpen
		if open {
			change(t)
		}
	})

	if !open {
		return ErrClosed
	}
	return b.publish()
}

// update changes the table, and wakes the calls that wait.
func (b *Barrier) update(change func(*table)) {
	b.mu.Lock()
	defer b.mu.Unlock()

	change(b.table)
	b.changed.Wake()
}

// publish sends the local party's row to the others, unless the port has it already. It does nothing
// while Open, which publishes last, is still opening the port.
func (b *Barrier) publish() error {
	b.publishMu.Lock()
	defer b.publishMu.Unlock()

	b.mu.Lock()
	sections := b.table.row()
	b.mu.Unlock()
	if b.port == nil || bytes.Equal(sections, b.row.Sections) {
		return nil
	}

	b.row.Version++
	row := b.row
	row.Sections = sections
	if err := b.port.Publish(row, b.others); err != nil {
		return fmt.Errorf("barrier: publish the party's row: %w", err)
	}
	b.row = row
	return nil
}

// await blocks until no party meets the condition. Any party's Close can end the wait for a phase.
func (b *Barrier) await(ctx context.Context, phase int64, awaited condition) error {
	for {
		b.mu.Lock()
		missing := b.table.missing(awaited)
		closing := b.table.stage() != stageOpen
		abandoned := b.table.isAbandoned(phase)
		changed := b.changed.Next()
		b.mu.Unlock()

		switch {
		case len(missing) == 0:
			return nil
		case closing && phase != noPhase:
			return ErrClosed
		case abandoned:
			return &WaitError{Phase: phase, Missing: missing, Err: ErrAbandoned, details: b.describe(missing)}
		case ctx.Err() != nil:
			return &WaitError{Phase: phase, Missing: missing, Err: ctx.Err(), details: b.describe(missing)}
		}

		chans.Await(ctx, changed)
	}
}

// describe says what is known about each of the missing parties.
func (b *Barrier) describe(missing []fabric.MemberID) (details []string) {
	var links map[fabric.MemberID]mesh.PeerState
	if port, ok := b.port.(*mesh.Port); ok {
		links = port.Peers()
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	for _, id := range missing {
		detail := fmt.Sprintf("%v %s", id, b.table.describe(id))
		if link := links[id]; link.Route == "" && link.DialError != "" {
			detail += ": " + link.DialError
		}
		details = append(details, detail)
	}
	return details
}

// A handler passes the input of the port to the table. A barrier sends no frames.
type handler struct {
	barrier *Barrier
}

func (h handler) Row(from fabric.MemberID, row fabric.Row) {
	changed := false
	h.barrier.update(func(t *table) { changed = t.receive(from, row.Sections) })
	if changed {
		_ = h.barrier.publish() // The next arrival tries again, and reports the error.
	}
}

func (h handler) Link(peer fabric.MemberID, state fabric.LinkState) {
	h.barrier.update(func(t *table) { t.link(peer, state.Up) })
}

func (handler) Deliver(fabric.MemberID, []fabric.Frame) {}
func (handler) Gap(fabric.MemberID, fabric.Gap)         {}
func (handler) Resolve([]fabric.Resolution)             {}
