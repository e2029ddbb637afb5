package simulate

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/core/engine"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// A plant is a deliberately injected bug that the named check must catch within plantSeeds seeds.
type plant struct {
	check, name string
	members     int
	put         func(cfg *Config)
}

const plantSeeds = 12

// run returns the first report in which the check fails, or nil.
func (p *plant) run(t *testing.T) *Report {
	for seed := range uint64(plantSeeds) {
		cfg := Config{Seed: seed + 1, Members: p.members, Duration: 40 * time.Second, Proposals: 1, MinFaults: -1}
		p.put(&cfg)

		r := run(t, cfg)
		for _, f := range r.Failures {
			if f.Check == p.check {
				return r
			}
		}
	}
	return nil
}

var plants = []plant{
	{check: "F1", name: "two frames are swapped", members: 3, put: onHandler(func(h *badHandler) { h.swap = true })},
	{
		check:   "F1",
		name:    "a frame is delivered twice",
		members: 3,
		put:     onHandler(func(h *badHandler) { h.twice = true }),
	},
	{
		check:   "F1",
		name:    "a frame is dropped and no gap reported",
		members: 3,
		put:     onHandler(func(h *badHandler) { h.drop = true }),
	},
	{check: "F1", name: "a frame is altered", members: 3, put: onHandler(func(h *badHandler) { h.alter = true })},
	{
		check:   "F2",
		name:    "a ticket never resolves",
		members: 3,
		put:     onHandler(func(h *badHandler) { h.swallow = true }),
	},
	{check: "F2", name: "a ticket resolves twice", members: 3, put: onHandler(func(h *badHandler) { h.again = true })},
	{
		check:   "F2",
		name:    "a lost frame is reported as acked",
		members: 3,
		put:     onHandler(func(h *badHandler) { h.falseAck = true }),
	},
	{check: "F3", name: "the port ignores flow control", members: 3, put: congested(func(cfg *Config) {
		cfg.hooks.port = func(_ *cluster, _ fabric.MemberID, p fabric.Port) fabric.Port {
			return unboundedPort{Port: p}
		}
	})},
	{check: "R1", name: "an ack pairs the newest term with the highest index ever", members: 5, put: func(cfg *Config) {
		onEngine(func(_ *node, e memberEngine) memberEngine { return &mismatchedAck{memberEngine: e} })(cfg)
		cfg.hooks.schedule = minorities
	}},
	{
		check:   "R1",
		name:    "an ack exceeds the written index by one",
		members: 3,
		put:     onEngine(func(_ *node, e memberEngine) memberEngine { return oneMore{memberEngine: e} }),
	},
	{check: checkLeader, name: "rejected votes count as granted", members: 5, put: func(cfg *Config) {
		onEngine(func(_ *node, e memberEngine) memberEngine { return forgedVotes{memberEngine: e} })(cfg)
		cfg.hooks.schedule = splits
	}},
	{check: checkVotes, name: "term and vote are not written", members: 3, put: onPersist(func(_ *member, w *write) {
		if w.hard != nil {
			w.hard = &raftpb.HardState{Term: new(uint64(firstTerm)), Commit: w.hard.Commit}
		}
	}, checkLog, checkDurable)},
	{
		check:   checkLog,
		name:    "an entry is corrupted before it is written",
		members: 3,
		put: onPersist(func(m *member, w *write) {
			if m.id == 2 && len(w.entries) > 0 {
				w.entries = slices.Clone(w.entries)
				w.entries[0] = proto.CloneOf(w.entries[0])
				w.entries[0].Data = append([]byte{1}, w.entries[0].Data...)
			}
		}),
	},
	{check: checkDurable, name: "responses are sent before the write is durable", members: 3, put: func(cfg *Config) {
		cfg.hooks.sendBeforeSync = func(*member) bool { return true }
	}},
	{check: checkComplete, name: "the disk drops synced entries", members: 3, put: onPersist(func(_ *member, w *write) {
		w.entries = nil
		if w.hard != nil {
			w.hard.Commit = new(uint64(firstIndex))
		}
	}, checkDurable, checkVotes, checkLog, checkMachine)},
	{check: checkMachine, name: "one member applies a different command", members: 3, put: func(cfg *Config) {
		cfg.hooks.apply = func(m *member, index uint64, cmd *command) {
			if m.id == 3 && index%64 == 0 {
				cmd.key = (cmd.key + 1) % keys
			}
		}
	}},
	{check: checkI1, name: "one member writes the wrong register", members: 3, put: func(cfg *Config) {
		cfg.DataCheck = true
		cfg.Elections = election.On
		cfg.hooks.mute = map[string]bool{checkMachine: true}
		cfg.hooks.apply = func(m *member, _ uint64, cmd *command) {
			if m.id == 3 {
				cmd.key = (cmd.key + 1) % keys
			}
		}
	}},
	{check: checkLinear, name: "reads are served from local state", members: 3, put: func(cfg *Config) {
		cfg.hooks.staleReads = func(*member) bool { return true }
	}},
	{check: checkLinear, name: "an acknowledged put is lost on all members", members: 3, put: func(cfg *Config) {
		cfg.hooks.apply = func(_ *member, index uint64, cmd *command) {
			if index%128 == 0 {
				cmd.key = (cmd.key + 1) % keys
			}
		}
	}},
	{
		check:   "E1",
		name:    "two members campaign without endorsements",
		members: 5,
		put: onElections(func(n *node, e memberEngine) memberEngine {
			return unendorsedCampaigns{memberEngine: e, n: n}
		}),
	},
	{check: "E2", name: "rejected votes count as granted", members: 5, put: func(cfg *Config) {
		// With a single campaign, there would be no vote to reject.
		onElections(func(n *node, e memberEngine) memberEngine {
			return forgedVotes{memberEngine: unendorsedCampaigns{memberEngine: e, n: n}}
		})(cfg)
	}},
	{check: "E2", name: "lease-based reads are combined with forced campaigns", members: 3, put: func(cfg *Config) {
		onElections(nil)(cfg)
		cfg.hooks.raft = func(rc *raft.Config) { rc.ReadOnlyOption = raft.ReadOnlyLeaseBased }
		cfg.hooks.schedule = minorities
	}},
	{
		check:   "E3",
		name:    "held messages are never released",
		members: 3,
		put:     onElections(func(_ *node, e memberEngine) memberEngine { return neverReleases{memberEngine: e} }),
	},
	{check: "E3", name: "the arbiter delays messages for too long", members: 3, put: func(cfg *Config) {
		onElections(nil)(cfg)
		cfg.hooks.member = func(c *engine.Config) { c.Elections.ElectionTimeout *= 3 }
	}},
	{
		check:   "E4",
		name:    "a member supports a second candidate",
		members: 3,
		put: onElections(func(n *node, e memberEngine) memberEngine {
			return &doubleEndorser{memberEngine: e, id: n.m.id}
		}),
	},
	{check: checkE6, name: "the arbiter sees only the last MsgAppResp of a Ready", members: 3, put: func(cfg *Config) {
		cfg.Elections = election.On
		cfg.Ordered = true // Its appends are not queued, so an overload leaves gaps between them.
		cfg.Overloads = 4
		cfg.hooks.engine = func(_ *node, e memberEngine) memberEngine { return hiddenResponses{memberEngine: e} }
	}},
	{
		check:   checkElections,
		name:    "the term that a member publishes decreases",
		members: 3,
		put:     onElections(func(_ *node, e memberEngine) memberEngine { return &decreasingTerm{memberEngine: e} }),
	},
	{check: checkB1, name: "a barrier decreases", members: 3, put: onViews(func(cfg *Config) {
		calls := 0
		cfg.hooks.barrier = func(_ *node, s fabric.Timestamp) fabric.Timestamp {
			calls++
			if calls%100 == 0 {
				return fabric.Timestamp{}
			}
			return s
		}
	})},
	{check: checkB2, name: "a barrier runs ahead", members: 3, put: onViews(func(cfg *Config) {
		cfg.hooks.barrier = func(_ *node, s fabric.Timestamp) fabric.Timestamp {
			s.Time += int64(time.Second)
			return s
		}
	})},
	{check: checkO1, name: "a delivery is missing", members: 3, put: onViews(func(cfg *Config) {
		calls := 0
		cfg.hooks.orderEvent = func(n *node, e *endpoint.Event) bool {
			if n.m.id == 2 && e.View == nil {
				calls++
			}
			return n.m.id != 2 || e.View != nil || calls%5 != 0
		}
	})},
	{check: checkO2, name: "a payload is altered", members: 3, put: onViews(func(cfg *Config) {
		cfg.hooks.orderEvent = func(n *node, e *endpoint.Event) bool {
			if n.m.id == 2 && e.View == nil && len(e.Body) > 0 {
				e.Body = append(slices.Clone(e.Body), 1)
			}
			return true
		}
	})},
	{check: checkO2, name: "a frame is delivered that was never sent", members: 3, put: onViews(func(cfg *Config) {
		cfg.hooks.orderEvent = func(_ *node, e *endpoint.Event) bool {
			if e.View == nil {
				e.Seq += 1000
			}
			return true
		}
	})},
	{check: checkO3, name: "agreed delivery is reported as safe", members: 5, put: onViews(func(cfg *Config) {
		cfg.hooks.orderEvent = func(_ *node, e *endpoint.Event) bool {
			if e.View == nil {
				e.Class = fabric.ClassSafe
				e.Safe = true
			}
			return true
		}
	})},
	{check: checkV1, name: "a member installs a different view", members: 3, put: onViews(func(cfg *Config) {
		cfg.hooks.orderEvent = func(n *node, e *endpoint.Event) bool {
			if n.m.id == 3 && e.View != nil {
				in := *e.View
				v := *e.View.View
				v.Floor.Logical++
				in.View = &v
				e.View = &in
			}
			return true
		}
	})},
	{check: checkV2, name: "a member stops persisting view votes", members: 3, put: onViews(func(cfg *Config) {
		cfg.hooks.engine = func(n *node, e memberEngine) memberEngine { return unsavedVotes{memberEngine: e, n: n} }
		// After all members restart, each must persist a new range of timestamps before it can
		// send, which exposes the bug.
		cfg.Duration = 20 * time.Second
		cfg.hooks.schedule = func([]Fault) []Fault {
			return []Fault{{Number: 0, Kind: "power-loss", At: 6 * time.Second, For: time.Second}}
		}
	})},
	{check: checkLive, name: "all members stop sending", members: 3, put: func(cfg *Config) {
		cfg.hooks.port = func(c *cluster, _ fabric.MemberID, p fabric.Port) fabric.Port {
			return mutedPort{Port: p, c: c}
		}
	}},
}

// onEngine plants a bug by wrapping the engine.
func onEngine(wrap func(n *node, e memberEngine) memberEngine) func(cfg *Config) {
	return func(cfg *Config) { cfg.hooks.engine = wrap }
}

// onElections injects a bug by wrapping the engine, in runs with coordinated elections and extra
// failovers.
func onElections(wrap func(n *node, e memberEngine) memberEngine) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.Elections = election.On
		cfg.hooks.engine = wrap
		cfg.Failovers = 6
	}
}

// onViews plants a bug in runs with ordered delivery.
func onViews(put func(cfg *Config)) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.Relays = true
		cfg.Ordered = true
		cfg.Elections = election.On
		put(cfg)
	}
}

// hiddenResponses is an engine that is not shown the messages that etcd omits from a Ready.
type hiddenResponses struct{ memberEngine }

func (h hiddenResponses) Ready(now endpoint.Instant, rd *raft.Ready) {
	without := *rd
	without.Messages = nil
	h.memberEngine.Ready(now, &without)
}

// unendorsedCampaigns is an engine that makes members 1 and 2 campaign as soon as an election
// starts, without waiting for the support of their peers. It never delays vote requests.
type unendorsedCampaigns struct {
	memberEngine
	n *node
}

func (r unendorsedCampaigns) Take() engine.Output {
	out := r.memberEngine.Take()
	for _, e := range out.Elections {
		if id := uint64(r.n.m.id); e.Kind == election.EventStarted && id <= 2 {
			out.Raft = append(out.Raft, engine.ToRaft{
				Message:  &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: &id, To: &id, Term: new(r.n.term)},
				Campaign: true,
			})
		}
	}
	return out
}

func (r unendorsedCampaigns) Receive(now endpoint.Instant, from fabric.MemberID, m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgVote || r.memberEngine.Receive(now, from, m)
}

// neverReleases is an engine that never releases held messages.
type neverReleases struct{ memberEngine }

func (k neverReleases) Take() engine.Output {
	out := k.memberEngine.Take()
	out.Raft = slices.DeleteFunc(out.Raft, func(m engine.ToRaft) bool { return !m.Campaign })
	return out
}

// unsavedVotes is an engine that makes member 2 stop persisting its votes on membership views after
// 5 seconds.
type unsavedVotes struct {
	memberEngine
	n *node
}

func (a unsavedVotes) Take() engine.Output {
	out := a.memberEngine.Take()
	if a.n.m.id == 2 && a.n.c.net.Now() > 5*time.Second {
		out.Save = nil
	}
	return out
}

// altered returns the next row that the engine publishes, with a copy of its contents that
// the caller may modify.
func altered(e memberEngine, now endpoint.Instant) (row fabric.Row, port int, to []fabric.MemberID, ok bool) {
	row, port, to, ok = e.NextRow(now)
	row.Sections = bytes.Clone(row.Sections)
	return row, port, to, ok
}

// doubleEndorser is an engine that makes member 3 announce support for itself as the candidate in
// every second row that it publishes.
type doubleEndorser struct {
	memberEngine
	id   fabric.MemberID
	rows int
}

func (c *doubleEndorser) NextRow(now endpoint.Instant) (row fabric.Row, port int, to []fabric.MemberID, ok bool) {
	row, port, to, ok = altered(c.memberEngine, now)
	if s, found := fabric.FindSection(row.Sections, sectionid.Election); found && c.id == 3 {
		c.rows++
		if c.rows%2 == 0 && binary.LittleEndian.Uint64(s.Value[endorsedNominee:]) != 0 {
			binary.LittleEndian.PutUint64(s.Value[endorsedNominee:], uint64(c.id))
		}
	}
	return row, port, to, ok
}

// decreasingTerm is an engine that clears the term and leader in every hundredth row that
// it publishes.
type decreasingTerm struct {
	memberEngine
	rows int
}

func (f *decreasingTerm) NextRow(now endpoint.Instant) (row fabric.Row, port int, to []fabric.MemberID, ok bool) {
	row, port, to, ok = altered(f.memberEngine, now)
	if s, found := fabric.FindSection(row.Sections, sectionid.Election); found {
		f.rows++
		if f.rows%100 == 0 {
			clear(s.Value[:20])
		}
	}
	return row, port, to, ok
}

// onHandler plants a bug between member 2 and its port.
func onHandler(set func(h *badHandler)) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.hooks.handler = func(_ *cluster, id fabric.MemberID, h fabric.Handler) fabric.Handler {
			if id != 2 {
				return h
			}

			b := &badHandler{Handler: h}
			set(b)
			return b
		}
	}
}

// onPersist plants a bug in the write path, with frequent crashes and power losses to expose it.
func onPersist(h func(m *member, w *write), mute ...string) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.hooks.persist = h
		cfg.hooks.mute = map[string]bool{}
		for _, m := range mute {
			cfg.hooks.mute[m] = true
		}

		cfg.hooks.schedule = func([]Fault) (faults []Fault) {
			for i := range 8 {
				kind := "crash"
				if i%2 == 1 {
					kind = "power-loss"
				}
				faults = append(faults, Fault{
					Number: i,
					Kind:   kind,
					At:     time.Duration(4+3*i) * time.Second,
					For:    200 * time.Millisecond,
				})
			}
			return faults
		}
	}
}

// congested configures large entries, small queues and blocked handlers.
func congested(more func(cfg *Config)) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.hooks.size = 16 << 10
		cfg.hooks.network = func(n *sim.Config) {
			n.MaxFrame = 64 << 10
			n.QueueBytes = 96 << 10
		}

		cfg.hooks.schedule = func([]Fault) (faults []Fault) {
			for i := range 4 {
				faults = append(faults, Fault{
					Number: i,
					Kind:   "stuck-handler",
					At:     time.Duration(4+4*i) * time.Second,
					For:    3 * time.Second,
				})
			}
			return faults
		}
		more(cfg)
	}
}

// splits returns a schedule of repeated leader crashes on a lossy, slow network.
func splits([]Fault) (faults []Fault) {
	for i := range 6 {
		at := time.Duration(4+4*i) * time.Second
		faults = append(faults,
			Fault{Number: 2 * i, Kind: "loss", At: at, For: 3500 * time.Millisecond},
			Fault{Number: 2*i + 1, Kind: "delay", At: at, For: 3500 * time.Millisecond},
			Fault{Number: 100 + i, Kind: "crash-leader", At: at + 10*time.Millisecond, For: 2 * time.Second},
		)
	}
	return faults
}

// minorities returns a schedule that repeatedly isolates the leader in a minority until it is
// replaced.
func minorities([]Fault) (faults []Fault) {
	for i := range 8 {
		faults = append(faults, Fault{
			Number: i,
			Kind:   "split",
			At:     time.Duration(4+4*i) * time.Second,
			For:    time.Duration(1600+100*i) * time.Millisecond,
		})
	}
	return faults
}

// A badHandler periodically corrupts the callbacks from a port to its member.
type badHandler struct {
	fabric.Handler
	swap, twice, drop, alter, swallow, again, falseAck bool

	calls int
	held  *fabric.Frame
}

const badEvery = 50

func (h *badHandler) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	h.calls++
	f := frames[len(frames)-1]
	f.Body = bytes.Clone(f.Body)
	f.Prefix = bytes.Clone(f.Prefix)

	switch {
	case from != 1 || h.calls < badEvery:
	case h.swap && h.held == nil && f.Lane == fabric.LaneAppend:
		h.held = &f
		return
	case h.swap && h.held != nil && f.Lane == fabric.LaneAppend:
		h.Handler.Deliver(from, frames)
		h.Handler.Deliver(from, []fabric.Frame{*h.held})
		h.held = nil
		h.calls = 0
		return
	case h.twice:
		h.Handler.Deliver(from, frames)
		h.calls = 0
	case h.drop:
		h.calls = 0
		return
	case h.alter:
		f.Prefix[len(f.Prefix)-1] ^= 1
		frames = append(slices.Clone(frames[:len(frames)-1]), f)
		h.calls = 0
	}
	h.Handler.Deliver(from, frames)
}

func (h *badHandler) Resolve(settled []fabric.Resolution) {
	for _, r := range settled {
		h.calls++
		switch {
		case h.swallow && h.calls%badEvery == 0:
			continue
		case h.again && h.calls%badEvery == 0:
			h.Handler.Resolve([]fabric.Resolution{r})
		case h.falseAck:
			r.Err = nil
		}
		h.Handler.Resolve([]fabric.Resolution{r})
	}
}

// unboundedPort is a port that accepts frames even when it has no flow-control credit.
type unboundedPort struct{ fabric.Port }

func (h unboundedPort) Send(batch []fabric.Outgoing) error {
	err := h.Port.Send(batch)
	se, ok := errors.AsType[*fabric.SendError](err)
	if !ok {
		return err
	}

	se.Refused = slices.DeleteFunc(se.Refused, func(r fabric.Refusal) bool {
		return errors.Is(r.Err, fabric.ErrNoCredit)
	})
	if len(se.Refused) == 0 {
		return nil
	}
	return se
}

// mutedPort is a port that refuses all frames after 20 seconds.
type mutedPort struct {
	fabric.Port
	c *cluster
}

func (m mutedPort) Send(batch []fabric.Outgoing) error {
	if m.c.net.Now() < 20*time.Second {
		return m.Port.Send(batch)
	}

	se := &fabric.SendError{}
	for i, o := range batch {
		for _, to := range o.To {
			se.Refused = append(se.Refused, fabric.Refusal{Index: i, To: to, Ticket: o.Ticket, Err: fabric.ErrLinkDown})
		}
	}
	return se
}

// ackIndex is the byte offset of the acknowledged log index in a member's row (see
// internal/core/wire/row.go).
const ackIndex = 8 + 16

// mismatchedAck is an engine whose acks pair the newest term with the highest index ever
// acknowledged.
type mismatchedAck struct {
	memberEngine
	greatest uint64
}

func (w *mismatchedAck) NextRow(now endpoint.Instant) (row fabric.Row, port int, to []fabric.MemberID, ok bool) {
	row, port, to, ok = altered(w.memberEngine, now)
	if ok {
		index := row.Sections[ackIndex:]
		w.greatest = max(w.greatest, binary.LittleEndian.Uint64(index))
		if binary.LittleEndian.Uint64(index) != 0 {
			binary.LittleEndian.PutUint64(index, w.greatest)
		}
	}
	return row, port, to, ok
}

// oneMore is an engine that acknowledges one index more than was written.
type oneMore struct{ memberEngine }

func (w oneMore) NextRow(now endpoint.Instant) (row fabric.Row, port int, to []fabric.MemberID, ok bool) {
	row, port, to, ok = altered(w.memberEngine, now)
	if ok {
		if index := binary.LittleEndian.Uint64(row.Sections[ackIndex:]); index > 100 {
			binary.LittleEndian.PutUint64(row.Sections[ackIndex:], index+1)
		}
	}
	return row, port, to, ok
}

// forgedVotes is an engine that turns rejected votes into granted ones.
type forgedVotes struct{ memberEngine }

func (f forgedVotes) Receive(now endpoint.Instant, from fabric.MemberID, m *raftpb.Message) bool {
	if t := m.GetType(); t == raftpb.MsgVoteResp || t == raftpb.MsgPreVoteResp {
		m.Reject = nil
	}
	return f.memberEngine.Receive(now, from, m)
}
