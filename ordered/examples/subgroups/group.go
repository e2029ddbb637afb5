package main

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/ordered"
)

// These settings are slower than the defaults, because the demo runs all its members on one machine.
const (
	heartbeat    = 100 * time.Millisecond
	suspectAfter = time.Second
	stallAfter   = 2 * time.Second
)

// A stateMachine is the replicated state of a group. Its methods are called on one goroutine. See ordered.Config
// for the last three.
type stateMachine interface {
	apply(ordered.Event) error
	snapshot() func(io.Writer) error
	restore(io.Reader) error
	answer(ordered.Query) []byte
}

// A host is what all groups of a process have in common.
type host struct {
	id    fabric.MemberID
	dir   string
	peers map[fabric.MemberID]string // the URLs of all members
	log   *slog.Logger
}

// path returns the directory of a group.
func (h host) path(name string) string { return filepath.Join(h.dir, name) }

// config returns the settings of a group. They have no ClusterID, because ordered.Recover could not change it for a
// new generation. The switchboard keeps the groups apart instead.
func (h host) config(name string, state stateMachine) ordered.Config {
	return ordered.Config{
		ID:  h.id,
		Dir: h.path(name),
		Network: mesh.Config{
			Peers:  map[fabric.MemberID]string{h.id: h.peers[h.id]},
			Logger: h.log.With("group", name),
		},
		Durable:      true,
		Snapshot:     state.snapshot,
		Restore:      state.restore,
		Answer:       state.answer,
		Heartbeat:    heartbeat,
		SuspectAfter: suspectAfter,
		StallAfter:   stallAfter,
	}
}

// A group is an ordered.Group with a goroutine that applies its events.
type group struct {
	*ordered.Group
	name  string
	state stateMachine
	done  chan struct{} // closed when the group has stopped
	err   error         // why it has stopped
}

// open starts the local member of a group, and connects it to the given peers.
func (h host) open(board *switchboard, name string, state stateMachine, peers members) (*group, error) {
	cfg := h.config(name, state)
	cfg.Network.Listener = board.listen(name)
	cfg.Network.Dial = board.dialer(name)
	for _, id := range peers {
		cfg.Network.Peers[id] = h.peers[id]
	}
	if name == topName {
		cfg.MaxHistory = topHistory
	}

	opened, err := ordered.Open(cfg)
	if err != nil {
		return nil, err
	}

	g := &group{Group: opened, name: name, state: state, done: make(chan struct{})}
	go func() {
		defer close(g.done)
		g.err = g.receive()
	}()
	return g, nil
}

func (g *group) receive() error {
	for {
		e, err := g.Receive(context.Background())
		if err != nil {
			return err
		}
		if err := g.state.apply(e); err != nil {
			return err
		}
	}
}

// commit sends a message, and waits until it is on the members' disks. After an error, it may still be delivered.
func (g *group) commit(ctx context.Context, message any) error {
	ticket, err := g.Send(ctx, fabric.ClassAgreed, encode(message))
	if err != nil {
		return err
	}
	return ticket.Wait(ctx)
}

// coordinates reports whether the local member is the one that changes the group. This only avoids duplicate work;
// it does no harm if two members believe so. The task falls to the candidate that has been in the view the longest,
// because one that keeps restarting would never finish it.
func (g *group) coordinates(candidates members) bool {
	state := g.State()
	isWorking := state.Member && !state.Joining && !state.Changing && !state.Isolated

	absent := candidates.without(state.View.Members...)
	present := candidates.without(absent...)
	slices.SortStableFunc(present, func(a, b fabric.MemberID) int {
		return cmp.Compare(joinedIn(state.View, a), joinedIn(state.View, b))
	})
	return isWorking && present.isFirst(g.ID())
}

// reaches reports whether the local member is connected to another.
func (g *group) reaches(id fabric.MemberID) bool { return g.Peers()[id].Route != "" }

// stop closes the group. It need not leave gracefully, because all acknowledged messages are on disk.
func (g *group) stop() {
	g.Close()
	<-g.done
}

// encode returns the JSON encoding of one of this program's messages, all of which have one.
func encode(message any) []byte {
	data, err := json.Marshal(message)
	if err != nil {
		panic(err)
	}
	return data
}
