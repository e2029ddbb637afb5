package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/bench/hostproc"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// RecoveryEntries is the number of proposals that a member replays in LoadRestart, and misses in LoadCatchUp.
	RecoveryEntries = 50_000
	// SnapshotBytes is the size of the state in LoadSnapshot.
	SnapshotBytes = 64 << 20

	// The proposals that a member misses in LoadSnapshot make a replica save its state once.
	snapshotEntries = 3000
	snapshotAfter   = 1 << 20

	// recoveryTime is the estimated time for one measurement of a recovery, including the start of its group.
	recoveryTime = 3 * time.Second
	// recoveryTimeout bounds the time until a restarted member is up to date.
	recoveryTimeout = time.Minute
)

var errNoSnapshot = fmt.Errorf("%w: the member was sent entries instead of a snapshot", errDisturbed)

// isRecovery reports whether load restarts a member.
func isRecovery(load string) bool {
	return load == LoadRestart || load == LoadCatchUp || load == LoadSnapshot
}

// measureRecovery kills a follower of a new group, and measures how long its next process takes to be up to date.
func (g *raftGroup) measureRecovery(ctx context.Context) (measure.Numbers, error) {
	follower := (g.clientsAt + 1) % len(g.processes)
	others := *g
	others.processes = slices.Delete(slices.Clone(g.processes), follower, follower+1)
	others.clientsAt = slices.Index(others.processes, g.processes[g.clientsAt])

	var err error
	switch g.cell.load {
	case LoadRestart:
		err = g.fill(ctx, RecoveryEntries)
		g.processes[follower].Kill()
	case LoadCatchUp:
		g.processes[follower].Kill()
		err = others.fill(ctx, RecoveryEntries)
	case LoadSnapshot:
		g.processes[follower].Kill()
		if err = others.fill(ctx, snapshotEntries); err == nil {
			_, err = others.do(raftStep{Op: opSnapshot, At: g.leadership.leader})
		}
	}
	if err != nil {
		return nil, err
	}

	if err := g.restart(ctx, follower); err != nil {
		return nil, fmt.Errorf("restart member %d: %w", follower+1, err)
	}
	final, err := g.awaitRecovery(ctx)
	if err != nil {
		return nil, err
	}
	return g.recoveryMetrics(final[follower])
}

// fill makes the leader's clients commit n proposals, and waits until all members have applied them.
func (g *raftGroup) fill(ctx context.Context, n int) error {
	g.progressAt = time.Now()
	if _, err := g.do(raftStep{Op: opLoad, At: g.leadership.leader, Count: n}); err != nil {
		return err
	}
	return g.await(ctx, g.isDrained)
}

// restart starts a new process for the member with index i, at its old address.
func (g *raftGroup) restart(ctx context.Context, i int) error {
	address, err := net.ResolveTCPAddr("tcp", g.processes[i].Addr)
	if err != nil {
		return err
	}
	listen := func() (*net.TCPListener, error) { return net.ListenTCP("tcp", address) }

	p, err := hostproc.StartPrepared(ctx, g.command, listen, g.disks.Disk(i).Prepare)
	if err != nil {
		return err
	}
	g.processes[i] = p

	setup := g.setupOf(i)
	setup.Restarts = true
	_, err = hostproc.Each(g.processes[i:i+1], func(int) any { return setup })
	return err
}

// awaitRecovery waits until all members have applied the same proposals, and returns their status.
func (g *raftGroup) awaitRecovery(ctx context.Context) (hostproc.Answers, error) {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()

	for {
		// The restarted member may not know the leader yet, so the others' knowledge counts only at the end.
		status, err := g.ask(raftStep{Op: opStatus})
		switch {
		case err != nil:
			return nil, err
		case g.isDrained(status) && status[g.clientsAt][statusLeader] != float64(g.leadership.leader):
			return nil, errLeaderChanged
		case g.isDrained(status):
			return status, checkHistories(status, status[g.clientsAt])
		case !task.Sleep(ctx, readyPoll):
			return nil, fmt.Errorf("wait for the restarted member: %w", context.Cause(ctx))
		}
	}
}

// recoveryMetrics returns the metrics of a restarted member that is up to date.
func (g *raftGroup) recoveryMetrics(status measure.Numbers) (measure.Numbers, error) {
	seconds := status[statusChangedAt]
	cpu := status[statusCPU]
	if g.cell.load == LoadSnapshot && status[statusRestored] == 0 {
		return nil, errNoSnapshot
	}

	// How long a leader waits before it tries a member again depends on how long that was down.
	if g.cell.load != LoadRestart {
		receivedAt, ok := status[statusReceivedAt]
		if !ok {
			return nil, errors.New("the restarted member is up to date, but has stored nothing")
		}
		seconds -= receivedAt
		cpu -= status[statusReceivedCPU]
	}
	return measure.Numbers{"recovery_ms": seconds * 1000, "cpu_us": cpu}, nil
}

// noteChange records that the state of a restarted member has changed. The caller must hold mu.
func (h *raftHost) noteChange() {
	if h.env.Restarts {
		h.recovery[statusChangedAt] = time.Since(h.began).Seconds()
	}
}

// received implements raftEnv.received.
func (h *raftHost) received() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, ok := h.recovery[statusReceivedAt]; !ok {
		cpu, _ := cpuTime() // The next status reports the error.
		h.recovery[statusReceivedAt] = time.Since(h.began).Seconds()
		h.recovery[statusReceivedCPU] = microseconds(cpu)
	}
}

// save implements raftEnv.save. In LoadSnapshot, zeros follow the history.
func (h *raftHost) save() func(io.Writer) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	state := append(slices.Clone(h.history.applied), uint64(h.history.checksum))

	return func(w io.Writer) error {
		err := binary.Write(w, binary.LittleEndian, state)
		if h.env.Load != LoadSnapshot {
			return err
		}

		zeros := make([]byte, 64<<10)
		for n := 0; n < SnapshotBytes && err == nil; n += len(zeros) {
			_, err = w.Write(zeros)
		}
		return err
	}
}

// restore implements raftEnv.restore.
func (h *raftHost) restore(r io.Reader) error {
	if h.env.Load != LoadSnapshot {
		return errors.New("the member fell so far behind that it was sent a snapshot")
	}

	state := make(tally, h.env.Clients+1)
	if err := binary.Read(r, binary.LittleEndian, state); err != nil {
		return err
	}
	if n, err := io.Copy(io.Discard, r); err != nil || n != SnapshotBytes {
		return errors.Join(fmt.Errorf("read %d bytes of a state of %d", n, SnapshotBytes), err)
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.history.applied = state[:h.env.Clients]
	h.history.checksum = uint32(state[h.env.Clients])
	h.recovery[statusRestored] = 1
	h.noteChange()
	return nil
}
