package replica

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/internal/dev/memdisk"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/replica"
)

const (
	clients       = 4
	clientTimeout = 500 * time.Millisecond
	// leaderTimeout lets a confined command outlast an election.
	leaderTimeout = 8 * time.Second
	// backupInterval is the longest pause between two backups.
	backupInterval = 3 * time.Second

	// Clients use liveKeys keys at a time, and move on by one in each round, which keeps the history of each key short.
	liveKeys = 3
)

// operate makes one request, and records it.
func (r *run) operate(ctx context.Context, m *member, op operation) (err error) {
	call := r.history.now()
	if op.value == 0 {
		err = m.Read(ctx, func() { op.seen = m.state.Values[op.key] })
	} else {
		command := swap{Key: op.key, Value: op.value, Term: op.term}
		op.seen, err = r.propose(ctx, m, command)
		op.unknown = errors.Is(err, replica.ErrUnknownOutcome)
		r.ledger.answered(command, err)
	}

	if err == nil || op.unknown {
		r.history.add(call, op)
	}
	return err
}

func (r *run) propose(ctx context.Context, m *member, s swap) (previous int, err error) {
	command, _ := json.Marshal(s)
	switch {
	case s.Term == 0:
		return m.Propose(ctx, command)
	case r.bug.proposeInTerm != nil:
		return r.bug.proposeInTerm(ctx, m, s.Term, command)
	default:
		return m.ProposeInTerm(ctx, s.Term, command)
	}
}

// anyMember returns a running member, or nil.
func (r *run) anyMember() *member {
	r.mu.Lock()
	defer r.mu.Unlock()

	if len(r.members) == 0 {
		return nil
	}
	return slices.Collect(maps.Values(r.members))[rand.N(len(r.members))]
}

func (r *run) anyKey() int { return int(r.round.Load()) + rand.N(liveKeys) }

// client reads and writes at all members.
func (r *run) client() {
	for ; r.working.Err() == nil; time.Sleep(rand.N(20 * time.Millisecond)) {
		m := r.anyMember()
		if m == nil {
			continue
		}

		op := operation{key: r.anyKey()}
		if rand.N(3) > 0 {
			op.value = int(r.history.now())
		}
		ctx, cancel := context.WithTimeout(r.working, clientTimeout)
		r.operate(ctx, m, op)
		cancel()
	}
}

// leaderClient proposes confined commands whenever m leads, until m stops.
func (r *run) leaderClient(m *member) {
	for {
		leading, term, err := m.Lead(r.working)
		if err != nil {
			return
		}
		if m.ReadLocal(r.working, func() { r.ledger.leads(term, m.state.Index) }) != nil {
			continue
		}

		// The last command may begin after the leadership has ended, and no command is canceled with it.
		for leading.Err() == nil {
			time.Sleep(rand.N(40 * time.Millisecond))
			ctx, cancel := context.WithTimeout(r.working, leaderTimeout)
			err := r.operate(ctx, m, operation{key: r.anyKey(), value: int(r.history.now()), term: term})
			cancel()

			if err == nil {
				r.count("confined commands")
			} else if errors.Is(err, raftdv.ErrNotLeader) {
				r.count("confined commands refused")
			}
		}
	}
}

// backupClient takes backups at all members, and checks them.
func (r *run) backupClient() {
	for ; r.working.Err() == nil; time.Sleep(rand.N(backupInterval)) {
		m := r.anyMember()
		if m == nil {
			continue
		}
		take := m.Backup
		if r.bug.backup != nil {
			take = func(ctx context.Context, w io.Writer) error { return r.bug.backup(ctx, m, w) }
		}

		var backup bytes.Buffer
		acknowledged := r.ledger.acknowledged()
		ctx, cancel := context.WithTimeout(r.working, clientTimeout)
		err := take(ctx, &backup)
		cancel()
		if err != nil {
			continue
		}

		s, err := r.stateIn(&backup)
		if err != nil {
			r.Errorf("restore a backup: %v", err)
			return
		}
		r.ledger.backedUp(s, acknowledged)
		r.count("backups")
	}
}

// stateIn founds a cluster from a backup, and returns its state.
func (r *run) stateIn(backup io.Reader) (_ state, err error) {
	cfg := replica.Config{ID: 1, Disk: memdisk.New(0)}
	cfg.Dir = filepath.Join(r.root, "restored")
	defer os.RemoveAll(cfg.Dir)
	cfg.Network.Logger = slog.New(slog.DiscardHandler)
	cfg.Network.Peers = map[fabric.MemberID]string{1: urlOf(1)}
	if cfg.Network.ClusterID, err = replica.Restore(cfg, backup, replica.Floor{}); err != nil {
		return state{}, err
	}

	var network memnet.Network
	defer network.Close()
	if cfg.Network.Listener, cfg.Network.Dial, err = network.Attach(urlOf(1)); err != nil {
		return state{}, err
	}

	machine := &registers{state: state{}.clone(), restored: func() {}}
	restored, err := replica.Open(cfg, machine)
	if err != nil {
		return state{}, err
	}
	err = restored.Close()
	return machine.state, err
}
