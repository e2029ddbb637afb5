package groupsim

import (
	"encoding/binary"
	"fmt"
	"math"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

const (
	snapshotEvery = 12 // entries between two snapshots on disk
	keptEntries   = 3  // entries that compaction keeps before the snapshot
)

// A replica is one group's disk and state machine on one host. It implements [raft.Storage].
type replica struct {
	host *host
	g    *group

	// These fields are on disk, except for a commit index above syncedCommit.
	*raft.MemoryStorage
	hard          *raftpb.HardState
	syncedCommit  uint64
	snapshotIndex uint64

	// These fields are lost in a crash. The state machine restarts from the snapshot on disk.
	applied uint64
	state   state
	conf    *raftpb.ConfState
	term    uint64 // as of the latest Ready, which may not be stored yet
	lead    uint64
	leads   bool
	removed bool // the core has reported the replica's removal
}

// state is the content of a state machine.
type state struct {
	digest    uint64 // of all applied entries
	confIndex uint64 // the index of the last configuration change that took effect
}

func newSnapshot(index, term uint64, conf *raftpb.ConfState, s state) *raftpb.Snapshot {
	data := binary.LittleEndian.AppendUint64(nil, s.digest)
	data = binary.LittleEndian.AppendUint64(data, s.confIndex)
	return &raftpb.Snapshot{
		Data:     data,
		Metadata: &raftpb.SnapshotMetadata{Index: &index, Term: &term, ConfState: proto.CloneOf(conf)},
	}
}

func newReplica(h *host, g *group, hard *raftpb.HardState) *replica {
	return &replica{host: h, g: g, MemoryStorage: raft.NewMemoryStorage(), hard: hard, syncedCommit: hard.GetCommit()}
}

func (r *replica) must(err error) {
	if err != nil {
		r.host.c.fail(checkCore, r.g, "host %v: %v", r.host.id, err)
	}
}

func (r *replica) lastIndex() uint64 {
	last, _ := r.LastIndex() // MemoryStorage returns no error.
	return last
}

// Snapshot implements [raft.Storage]. In some seeds it returns the current state. In the others it
// returns the snapshot on disk, which a new replica may refuse.
func (r *replica) Snapshot() (*raftpb.Snapshot, error) {
	if r.host.c.savedSnapshots {
		return r.MemoryStorage.Snapshot()
	}

	term, err := r.Term(r.applied)
	if err != nil {
		return nil, raft.ErrSnapshotTemporarilyUnavailable // A newer snapshot is stored but not yet applied.
	}

	s := r.state
	if r.host.c.cfg.bug == alterSnapshot {
		s.digest++
	}
	return newSnapshot(r.applied, term, r.conf, s), nil
}

// open recovers the replica from its disk and adds it to the core.
func (r *replica) open() {
	h := r.host
	c := r.host.c
	snap, err := r.MemoryStorage.Snapshot()
	r.must(err)
	r.restore(snap)
	r.term = r.hard.GetTerm()
	r.must(r.SetHardState(r.hard))

	r.must(h.core.AddGroup(h.now(), r.g.id, raft.Config{
		ID:              uint64(h.id),
		ElectionTick:    10,
		HeartbeatTick:   1,
		Storage:         r,
		Applied:         r.applied,
		Logger:          logger{r: r},
		MaxSizePerMsg:   c.maxMessage,
		MaxInflightMsgs: c.inflight,
	}))
}

// crash discards what is not on disk.
func (r *replica) crash(loseCommit bool) {
	c := r.host.c
	r.leads = false
	r.lead = raft.None
	r.removed = false

	if loseCommit && r.syncedCommit < r.hard.GetCommit() {
		c.count("commit indexes lost")
		r.hard = &raftpb.HardState{Term: r.hard.Term, Vote: r.hard.Vote, Commit: new(r.syncedCommit)}
	}
	r.syncedCommit = r.hard.GetCommit()

	if c.cfg.bug == forgetEntries {
		if last, err := r.Entries(r.syncedCommit, r.syncedCommit+1, math.MaxUint64); err == nil {
			r.must(r.Append(last)) // Appending an earlier entry truncates the log.
		}
	}
}

// observe records the volatile state in a Ready when the core returns it.
func (r *replica) observe(rd *raft.Ready) {
	c := r.host.c
	if c.detailed(r.g) {
		requestNumber := func(data []byte) string { return fmt.Sprintf("%x", data[:min(8, len(data))]) }
		c.trace(r.g, "host %v: %s", r.host.id, raft.DescribeReady(*rd, requestNumber))
	}

	if !raft.IsEmptyHardState(rd.HardState) {
		if rd.GetTerm() > r.term && rd.GetVote() == uint64(r.host.id) {
			r.g.campaigns++
			r.g.candidate = r.host
		}
		r.term = rd.GetTerm()
	}

	if rd.SoftState != nil {
		r.lead = rd.Lead
		r.leads = rd.RaftState == raft.StateLeader
	}
	if r.leads {
		c.checkElectionSafety(r)
	}
}

// store writes a Ready to disk.
func (r *replica) store(rd *raft.Ready) {
	c := r.host.c
	if !raft.IsEmptySnap(rd.Snapshot) {
		r.must(r.ApplySnapshot(rd.Snapshot))
	}

	entries := rd.Entries
	if c.cfg.bug == alterEntry && r.host.id == 1 && len(entries) == 1 {
		entries = []*raftpb.Entry{{Index: entries[0].Index, Term: entries[0].Term}}
	}
	r.must(r.Append(entries))
	c.checkLogMatching(r, entries)

	if !raft.IsEmptyHardState(rd.HardState) {
		r.hard = rd.HardState
	}
	if rd.MustSync || !raft.IsEmptySnap(rd.Snapshot) {
		r.syncedCommit = r.hard.GetCommit()
	}

	if r.leads {
		c.checkLeaderCompleteness(r)
	}
}

// restore replaces the state machine with a snapshot that is on disk.
func (r *replica) restore(snap *raftpb.Snapshot) {
	r.applied = snap.GetMetadata().GetIndex()
	r.conf = snap.GetMetadata().GetConfState()
	r.state = state{}
	r.snapshotIndex = r.applied

	if r.applied > 0 {
		r.state = state{
			digest:    binary.LittleEndian.Uint64(snap.Data),
			confIndex: binary.LittleEndian.Uint64(snap.Data[8:]),
		}
		r.host.c.checkStateMachine(r, snap.GetMetadata().GetTerm())
	}
}

// apply applies a stored Ready to the state machine and answers its reads.
func (r *replica) apply(rd *raft.Ready) {
	c := r.host.c
	if !raft.IsEmptySnap(rd.Snapshot) {
		c.count("snapshots installed")
		r.restore(rd.Snapshot)
	}

	for _, e := range rd.CommittedEntries {
		if e.GetIndex() != r.applied+1 {
			c.fail(checkState, r.g, "host %v applies index %d after index %d", r.host.id, e.GetIndex(), r.applied)
		}
		if e.GetType() == raftpb.EntryConfChangeV2 {
			r.applyConfChange(e)
		} else if len(e.Data) > 0 {
			c.checkOnce(r, c.request(e.Data), e.GetIndex())
		}

		r.applied = e.GetIndex()
		r.state.digest = mix(r.state.digest, digest(e))
		c.hash(r.state.digest)
		c.checkStateMachine(r, e.GetTerm())
	}

	for _, s := range rd.ReadStates {
		c.checkRead(r, c.request(s.RequestCtx), s.Index)
	}
}

// compact saves a snapshot and discards old entries, if enough have been applied.
func (r *replica) compact() {
	if r.applied < r.snapshotIndex+snapshotEvery {
		return
	}
	r.saveSnapshot()
	r.must(r.Compact(r.applied - keptEntries))
}

// takeRequestedSnapshot saves the snapshot for which the core has asked.
func (r *replica) takeRequestedSnapshot() {
	r.host.c.count("snapshots requested")
	if r.applied > r.snapshotIndex {
		r.saveSnapshot()
	}
}

func (r *replica) saveSnapshot() {
	_, err := r.CreateSnapshot(r.applied, r.conf, newSnapshot(0, 0, nil, r.state).Data)
	r.must(err)
	r.snapshotIndex = r.applied
	r.syncedCommit = r.hard.GetCommit()
}
