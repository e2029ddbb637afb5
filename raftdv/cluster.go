package raftdv

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/transport"
)

// A cluster tracks what a Node knows of the members: raft's configuration, its epoch, and the
// members' URLs. The epoch is the index of the last configuration change, or 0 if that is unknown.
type cluster struct {
	self        uint64
	net         mesh.Config
	fallback    bool                              // Config.Fallback, with which a member needs no URL
	replayed    uint64                            // index up to which raft replays old configurations
	published   atomic.Pointer[transport.Members] // the configuration that the transport uses
	urlsChanged chan struct{}                     // signaled when given or readmitted changes
	connected   map[uint64]string                 // the transport's peers; owned by Node.run

	mu      sync.Mutex // guards the fields below
	dir     *stateDir
	applied *appliedChanges
	conf    *raftpb.ConfState
	epoch   uint64
	changed bool              // conf has changed since it was published
	pending []change          // committed changes that the program has yet to apply
	given   map[uint64]string // URLs from the program, which take precedence over those in the log

	readmitted map[uint64]bool   // removed members that may connect; see removal.go
	recovered  *raftpb.HardState // replaces the storage's until the first Ready, or is nil; see applied_changes.go
}

// A change is a committed configuration change.
type change struct {
	index uint64
	term  uint64
	cc    *raftpb.ConfChangeV2
}

// openCluster locks the directory, and checks the configuration with which raft starts.
func openCluster(self uint64, cfg *Config, log raft.Storage, pos position) (*cluster, error) {
	net := cfg.Network
	dir, err := openStateDir(cfg.Dir, net.ClusterID, self)
	if err != nil {
		return nil, err
	}

	// The member may have applied changes with plain raft, so the records say nothing about this configuration.
	if cfg.Fallback && pos.applied > 0 {
		dir.record(pos.applied, 0, pos.conf)
	}

	// A member that starts from a snapshot may never apply a change, but must claim the directory for its cluster.
	if pos.applied > 0 {
		if err := dir.save(); err != nil {
			dir.close()
			return nil, err
		}
	}

	c := &cluster{
		self:        self,
		net:         net,
		fallback:    cfg.Fallback,
		replayed:    pos.commit,
		urlsChanged: make(chan struct{}, 1),
		dir:         dir,
		conf:        pos.conf,
		epoch:       dir.epochAt(pos.applied, pos.conf),
		changed:     true,
		given:       map[uint64]string{},
		readmitted:  map[uint64]bool{},
	}
	for id, url := range net.Peers {
		c.given[uint64(id)] = url
	}

	c.connected = c.urls()
	err = c.checkStart(pos)
	if err == nil {
		err = c.loadChanges(cfg.Dir, log)
	}
	if err != nil {
		dir.close()
		return nil, err
	}

	c.publish(pos.applied)
	return c, nil
}

// loadChanges reads the applied changes from dir, and recovers the commit index from them.
func (c *cluster) loadChanges(dir string, log raft.Storage) (err error) {
	c.applied, err = readAppliedChanges(dir)
	if err != nil {
		return err
	}

	c.recovered, err = c.applied.recoverCommit(log)
	c.replayed = max(c.replayed, c.recovered.GetCommit())
	return err
}

// checkStart returns an error if raft would start with the wrong configuration, or with a voter that
// this member cannot dial.
func (c *cluster) checkStart(pos position) error {
	// Raft does not replay the changes up to the applied index, so it would never correct conf.
	missing := pos.applied > 0 && len(c.conf.GetVoters()) == 0
	if missing || c.dir.isOutdated(pos.applied, c.conf) {
		return fmt.Errorf("Storage.InitialState returns the voters %v, "+
			"which is not the configuration at the applied index %d: "+
			"store the result of ApplyConfChange together with the applied index and in every snapshot",
			c.conf.GetVoters(), pos.applied)
	}

	for _, id := range slices.Concat(c.conf.GetVoters(), c.conf.GetVotersOutgoing()) {
		if id != c.self && c.connected[id] == "" && !c.dir.wasRemoved(id) && !c.fallback {
			return fmt.Errorf("voter %v has no URL: add it to Network.Peers", fabric.MemberID(id))
		}
	}
	return nil
}

func (c *cluster) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dir.close()
}

// firstPeers returns the URLs with which the transport starts, including this member's.
func (c *cluster) firstPeers() map[fabric.MemberID]string {
	peers := map[fabric.MemberID]string{}
	for id, url := range c.connected {
		peers[fabric.MemberID(id)] = url
	}

	self := fabric.MemberID(c.self)
	if url, ok := c.net.Peers[self]; ok {
		peers[self] = url
	}
	return peers
}

// checkURL returns an error unless url can be a member's URL. The transport panics on any other.
func (c *cluster) checkURL(url string) error {
	_, err := c.net.ParseURL(url)
	return err
}

// urls returns the URLs of all other members that have not been removed. That includes members
// outside the configuration, because this member may not have caught up. The caller must hold mu.
func (c *cluster) urls() map[uint64]string {
	urls := maps.Clone(c.dir.URLs)
	maps.Copy(urls, c.given)
	maps.DeleteFunc(urls, func(id uint64, _ string) bool { return id == c.self || c.isRemoved(id) })
	return urls
}

// connect brings the peers of t up to date.
func (c *cluster) connect(t *transport.Transport) {
	c.mu.Lock()
	urls := c.urls()
	removed := slices.Clone(c.dir.Removed)
	c.mu.Unlock()

	for id, url := range urls {
		if c.connected[id] != url {
			// AddPeer does not suffice: the peer exists already if it has moved, or has dialed first.
			t.AddPeer(types.ID(id), []string{url})
			t.UpdatePeer(types.ID(id), []string{url})
		}
	}

	// The transport remembers removals too, so it must hear of a member that may connect again.
	for _, id := range removed {
		if c.refuses(id) {
			t.RemovePeer(types.ID(id))
		} else {
			t.ForgetRemoval(types.ID(id))
		}
	}
	c.connected = urls
}

// setURL implements Node.AddPeer.
func (c *cluster) setURL(id uint64, url string) error {
	if err := c.checkURL(url); err != nil {
		return fmt.Errorf("raftdv: member %v: %w", fabric.MemberID(id), err)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if id == raft.None || id == c.self || c.isRemoved(id) {
		return fmt.Errorf("raftdv: cannot set the URL of member %v: "+
			"use the ID of another member that has not been removed", fabric.MemberID(id))
	}

	c.given[id] = url
	chans.Signal(c.urlsChanged)
	return nil
}

// members is the transport's Config.Members.
func (c *cluster) members() transport.Members { return *c.published.Load() }

// publish passes the configuration to the transport. All changes up to the index applied must have
// been applied. It reports whether anything but the index has changed.
func (c *cluster) publish(applied uint64) (changed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	var m transport.Members
	changed = c.changed
	if changed {
		m = transport.MembersOf(c.conf)
	} else {
		m = c.members()
	}

	// During a replay, raft's configuration may be newer than the entry that is being applied.
	if applied >= c.replayed {
		m.Epoch = c.epoch
		m.Applied = applied
		c.changed = false
	}
	c.published.Store(&m)
	return changed
}

// addedBy returns the members that cc adds or promotes.
func addedBy(cc *raftpb.ConfChangeV2) (ids []uint64) {
	for _, s := range cc.GetChanges() {
		adds := s.GetType() == raftpb.ConfChangeAddNode || s.GetType() == raftpb.ConfChangeAddLearnerNode
		if adds && !isRejected(s) {
			ids = append(ids, s.GetNodeId())
		}
	}
	return ids
}

// isRejected reports whether s is a part of a change that raft skips.
func isRejected(s *raftpb.ConfChangeSingle) bool {
	return s.GetNodeId() == raft.None
}

// urlIn returns the member that cc adds and the URL in its Context. It returns 0 unless cc adds
// exactly one member and its Context is a valid URL.
func (c *cluster) urlIn(cc *raftpb.ConfChangeV2) (id uint64, url string) {
	added := addedBy(cc)
	url = string(cc.GetContext())
	if len(added) != 1 || c.checkURL(url) != nil {
		return raft.None, ""
	}
	return added[0], url
}

// check returns an error if cc must not be proposed.
func (c *cluster) check(cc *raftpb.ConfChangeV2) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	withURL, _ := c.urlIn(cc)
	for _, id := range addedBy(cc) {
		if c.isRemoved(id) {
			return fmt.Errorf("raftdv: cannot add member %v, because a member with that ID was removed: "+
				"use a new ID", fabric.MemberID(id))
		}

		hasURL := id == withURL || c.given[id] != "" || c.dir.URLs[id] != ""
		if !hasURL && !c.fallback {
			return fmt.Errorf("raftdv: cannot add member %v, because it has no valid URL: "+
				"put one into the change's Context, or call AddPeer", fabric.MemberID(id))
		}
	}
	return nil
}

// expect takes the configuration from the snapshot in rd, and records the changes that the program
// must apply. It reports whether there are any. It may add a HardState to rd, which the program must get.
func (c *cluster) expect(rd *raft.Ready) (changes bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.announceRecoveredCommit(rd)

	// Raft has already switched to the snapshot's configuration, without a call of ApplyConfChange.
	if !raft.IsEmptySnap(rd.Snapshot) {
		s := rd.Snapshot.GetMetadata()
		epoch := c.dir.epochAt(s.GetIndex(), s.GetConfState())
		if err := c.enter(s.GetIndex(), epoch, s.GetConfState()); err != nil {
			return false, err
		}
	}

	for _, e := range rd.CommittedEntries {
		cc, err := confChangeIn(e)
		if err != nil {
			return false, err
		}
		if cc != nil {
			c.pending = append(c.pending, change{index: e.GetIndex(), term: e.GetTerm(), cc: cc})
		}
	}
	return len(c.pending) > 0, nil
}

// confChangeIn returns the configuration change in e, or nil if e is a normal entry.
func confChangeIn(e *raftpb.Entry) (*raftpb.ConfChangeV2, error) {
	var cc interface {
		proto.Message
		raftpb.ConfChangeI
	}
	switch e.GetType() {
	case raftpb.EntryConfChange:
		cc = new(raftpb.ConfChange)
	case raftpb.EntryConfChangeV2:
		cc = new(raftpb.ConfChangeV2)
	default:
		return nil, nil
	}

	if err := proto.Unmarshal(e.GetData(), cc); err != nil {
		return nil, fmt.Errorf("raftdv: decode the configuration change at index %d: %w", e.GetIndex(), err)
	}
	return cc.AsV2(), nil
}

// nextChange returns the index of the first change that the program has yet to apply, or 0.
func (c *cluster) nextChange() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.pending) == 0 {
		return 0
	}
	return c.pending[0].index
}

// confState returns raft's configuration.
func (c *cluster) confState() *raftpb.ConfState {
	c.mu.Lock()
	defer c.mu.Unlock()
	return proto.CloneOf(c.conf)
}

// apply implements Node.TryApplyConfChange. It returns a configuration even if it fails.
func (c *cluster) apply(cc *raftpb.ConfChangeV2, r *raft.RawNode) (*raftpb.ConfState, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if len(c.pending) == 0 || !appliesOrRejects(cc, c.pending[0].cc) {
		err := fmt.Errorf("raftdv: ApplyConfChange was called with %q, which is not the next committed change: %s",
			raftpb.ConfChangesToString(cc.GetChanges()), applyAdvice)
		return proto.CloneOf(c.conf), err
	}

	// Once the directory is unlocked, it may belong to the member's next incarnation.
	if c.dir.lock == nil {
		return proto.CloneOf(c.conf), raft.ErrStopped
	}

	// The commit becomes durable before anything can act on the change.
	next := c.pending[0]
	leavesNoVoter := election.MembersOf(c.conf).RemovesLastVoter(cc.GetChanges())
	record, err := c.applied.add(appliedChange{Index: next.index, Term: next.term, Rejected: leavesNoVoter})
	if err != nil {
		return proto.CloneOf(c.conf), fmt.Errorf("raftdv: %w", err)
	}

	if leavesNoVoter || record.Rejected {
		// Raft is not told, which has the same effect as a change whose NodeId is 0.
		conf := proto.CloneOf(c.conf)
		rejection := fmt.Errorf("raftdv: configuration change %q at index %d: %w",
			raftpb.ConfChangesToString(cc.GetChanges()), next.index, ErrLastVoter)
		return conf, cmp.Or(c.finishChange(conf), rejection)
	}

	conf := r.ApplyConfChange(cc)

	// The URL comes from the committed change, because the program's copy need not have a Context.
	// It counts only if the program has accepted the member.
	id, url := c.urlIn(next.cc)
	if slices.Contains(addedBy(cc), id) {
		c.dir.URLs[id] = url
	}
	return conf, c.finishChange(conf)
}

// finishChange records that the first pending change has resulted in conf. The caller must hold mu.
func (c *cluster) finishChange(conf *raftpb.ConfState) error {
	index := c.pending[0].index
	if err := c.enter(index, index, conf); err != nil {
		return err
	}

	c.pending = c.pending[1:]
	return nil
}

// appliesOrRejects reports whether cc is the committed change, with any of its parts rejected.
func appliesOrRejects(cc, committed *raftpb.ConfChangeV2) bool {
	// A single rejected part rejects the whole change, however many parts that has.
	if len(cc.GetChanges()) == 1 && isRejected(cc.GetChanges()[0]) {
		return true
	}

	return slices.EqualFunc(cc.GetChanges(), committed.GetChanges(), func(a, b *raftpb.ConfChangeSingle) bool {
		same := a.GetNodeId() == b.GetNodeId() && a.GetType() == b.GetType()
		return same || isRejected(a)
	})
}

// enter makes conf the configuration from index on. It saves the state before the program can
// compact its log beyond index. The caller must hold mu.
func (c *cluster) enter(index, epoch uint64, conf *raftpb.ConfState) error {
	// Removals are found by comparison, because neither a snapshot nor the change that leaves a joint
	// configuration names them.
	now := membersIn(conf)
	for _, id := range membersIn(c.conf) {
		if !slices.Contains(now, id) {
			c.dir.remove(id, now)
		}
	}

	c.conf = proto.CloneOf(conf)
	c.epoch = epoch
	c.changed = true

	c.dir.record(index, epoch, conf)
	return c.dir.save()
}

func membersIn(conf *raftpb.ConfState) []uint64 {
	return slices.Concat(conf.GetVoters(), conf.GetVotersOutgoing(), conf.GetLearners())
}

// A snapshotNote holds what the receiver of a snapshot would have learned from the configuration
// changes that the snapshot replaces. It is sent as JSON in the Context of the MsgSnap, which raft
// does not use.
type snapshotNote struct {
	Epoch   uint64            `json:"epoch"`
	URLs    map[uint64]string `json:"urls"`
	Removed []uint64          `json:"removed"`
}

// describeSnapshot returns the message to send in place of the MsgSnap m, for the snapshot that meta
// describes. The message has no data.
func (c *cluster) describeSnapshot(m *raftpb.Message, meta *raftpb.SnapshotMetadata) *raftpb.Message {
	c.mu.Lock()
	defer c.mu.Unlock()

	meta = proto.CloneOf(meta)
	note := snapshotNote{
		Epoch:   c.dir.epochAt(meta.GetIndex(), meta.GetConfState()),
		URLs:    c.urls(),
		Removed: slices.DeleteFunc(slices.Clone(c.dir.Removed), func(id uint64) bool { return !c.isRemoved(id) }),
	}
	note.URLs[c.self] = c.given[c.self]

	// Raft ignores a snapshot that was taken before its receiver was added. As a learner the
	// receiver changes no quorum, and the entry that added it follows in the log.
	if !slices.Contains(membersIn(meta.GetConfState()), m.GetTo()) {
		meta.ConfState = cmp.Or(meta.ConfState, new(raftpb.ConfState))
		meta.ConfState.Learners = append(meta.ConfState.Learners, m.GetTo())
		note.Epoch = 0 // The log never had this configuration.
	}

	context, _ := json.Marshal(note) // Numbers and strings always encode.
	return &raftpb.Message{
		Type:     m.Type,
		From:     m.From,
		To:       m.To,
		Term:     m.Term,
		Context:  context,
		Snapshot: &raftpb.Snapshot{Metadata: meta},
	}
}

// receiveSnapshot records the note in the MsgSnap m. The note describes committed entries, so it is
// valid even if raft ignores the snapshot.
func (c *cluster) receiveSnapshot(m *raftpb.Message) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	meta := m.GetSnapshot().GetMetadata()
	var note snapshotNote
	if json.Unmarshal(m.GetContext(), &note) != nil {
		// The snapshot has come through the fallback. The epoch is unknown until the next change.
		c.dir.record(meta.GetIndex(), 0, meta.GetConfState())
		return nil
	}

	for _, id := range note.Removed {
		c.dir.remove(id, membersIn(c.conf))
	}
	for id, url := range note.URLs {
		if id != raft.None && c.checkURL(url) == nil {
			c.dir.URLs[id] = url
		}
	}

	if note.Epoch != 0 {
		// The configuration has been in effect since its epoch, not only since the snapshot's index.
		c.dir.record(note.Epoch, note.Epoch, meta.GetConfState())
	}

	chans.Signal(c.urlsChanged)
	return c.dir.save()
}
