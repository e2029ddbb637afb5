package simulate

import (
	"bytes"
	"math"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/election"
	shipped "github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/ordered"
)

// earlyPlants are in runs whose members learn of commits early, and ask majorities for reads.
var earlyPlants = []plant{
	{checkC1, "a row says more than is on disk", 3, onEarly(saying(func(_ *node, s *wire.EarlyCommitSection) {
		if s.Disk.Term != 0 {
			s.Disk.Index++
		}
		if s.Committable != 0 {
			s.Committable = s.Disk.Index
		}
	}))},
	{checkC1, "entries count before they are written", 3, onEarly(func(cfg *Config) {
		cfg.hooks.persist = func(m *member, w *write) { m.node.eng.Stored(m.node.instant(), w.snapshot, w.entries) }
	})},
	{checkC1, "an accept of another term counts", 5, onEarly(func(cfg *Config) {
		onEngine(func(_ *node, e engine) engine { return &pairing{engine: e} })(cfg)
		cfg.hooks.schedule, cfg.hooks.mute = minorities, map[string]bool{"R1": true}
	})},
	{checkC2, "a configuration is said to be newer than it is", 3, onEarly(func(cfg *Config) {
		cfg.hooks.engine = func(_ *node, e engine) engine { return ahead{e} }
		cfg.hooks.schedule = changes
	})},
	{checkC3, "a leader that is silent is taken for alive", 3, onEarly(func(cfg *Config) {
		cfg.hooks.member = func(c *shipped.Config) { c.RaftTimeout *= 1000 }
		cfg.hooks.network = func(c *sim.Config) { c.Faults.Delay = 20 * time.Millisecond }
		cfg.hooks.schedule = silences
	})},
	{checkC3, "leaders get answers that they did not ask for", 3, onEarly(onEngine(func(_ *node, e engine) engine { return unmarked{e} }))},
	{checkC4, "a leader's reads do not wait for what it told", 3, onEarly(onEngine(func(n *node, e engine) engine { return impatient{e, n} }))},
	{checkC4, "a leader's answers to others do not wait for that", 3, onEarly(func(cfg *Config) {
		cfg.hooks.engine = func(_ *node, e engine) engine { return unheld{e} }
	})},
	{checkQ1, "answers from before a question count", 3, onEarly(saying(func(_ *node, s *wire.EarlyCommitSection) {
		for i := range s.PeerReads {
			s.PeerReads[i].Seq++
		}
	}))},
	{checkLive, "a majority names an index that never comes, and raft is not asked", 3, onEarly(onEngine(func(_ *node, e engine) engine { return dreamer{e} }))},
}

func onEarly(put func(cfg *Config)) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.OneRoundTrip = true
		put(cfg)
	}
}

// saying alters what members say in their rows.
func saying(alter func(n *node, s *wire.EarlyCommitSection)) func(cfg *Config) {
	return onEngine(func(n *node, e engine) engine { return boaster{e, n, alter} })
}

type boaster struct {
	engine
	n     *node
	alter func(n *node, s *wire.EarlyCommitSection)
}

func (l boaster) NextRow(now ordered.Instant) (row fabric.Row, port int, to []fabric.MemberID, ok bool) {
	row, port, to, ok = l.engine.NextRow(now)
	var s wire.EarlyCommitSection
	if said, err := s.Parse(row.Sections); said && err == nil {
		others := len(row.Sections) - len(s.AppendSection(nil)) // it is the last one
		l.alter(l.n, &s)
		row.Sections = s.AppendSection(bytes.Clone(row.Sections[:others]))
	}
	return row, port, to, ok
}

// ahead says that more is applied than is.
type ahead struct{ engine }

func (a ahead) Configured(now ordered.Instant, m election.Members) {
	m.Applied += 1000
	a.engine.Configured(now, m)
}

// changes replaces a member.
func changes([]Fault) []Fault { return []Fault{{0, "membership", 4 * time.Second, time.Second}} }

// silences have leaders end while a disk hangs: what is written after that is the first to be known for so long.
func silences([]Fault) (faults []Fault) {
	for i := range 6 {
		at := time.Duration(4+4*i) * time.Second
		faults = append(faults, Fault{2 * i, "storage-stall", at, time.Second}, Fault{2*i + 1, "crash-leader", at + 100*time.Millisecond, 3 * time.Second})
	}
	return faults
}

// unmarked has raft's answer look like one to the leader's own heartbeat.
type unmarked struct{ engine }

func (u unmarked) Take() shipped.Output {
	out := u.engine.Take()
	for _, m := range out.Raft {
		if isEarly(m.Message) {
			m.Context = []byte("otherwise")
		}
	}
	return out
}

// impatient answers reads at the leader when raft has confirmed them.
type impatient struct {
	engine
	n *node
}

func (i impatient) ReadStep(now ordered.Instant, r *shipped.Read, applied uint64) shipped.ReadStep {
	if i.n.leads {
		applied = math.MaxUint64
	}
	return i.engine.ReadStep(now, r, applied)
}

// unheld has all reads go by the leader, and its answers to others leave as raft made them.
type unheld struct{ engine }

func (u unheld) BeginRead(now ordered.Instant, _ bool) shipped.Read {
	return u.engine.BeginRead(now, true)
}

func (u unheld) Send(now ordered.Instant, msgs []*raftpb.Message, dst []shipped.Frame) []shipped.Frame {
	was := map[*raftpb.Message]*uint64{}
	for _, m := range msgs {
		if m.GetType() == raftpb.MsgReadIndexResp {
			was[m], m.Index = m.Index, new(uint64(math.MaxUint64))
		}
	}
	dst = u.engine.Send(now, msgs, dst)
	for m, index := range was {
		m.Index = index
	}
	return dst
}

// dreamer has majorities name what nobody has.
type dreamer struct{ engine }

func (d dreamer) Take() shipped.Output {
	out := d.engine.Take()
	out.Read.Index += 1 << 40
	return out
}

func (d dreamer) ReadStep(now ordered.Instant, r *shipped.Read, applied uint64) shipped.ReadStep {
	s := d.engine.ReadStep(now, r, applied)
	s.AskRaft = s.AskRaft && r.Question == 0
	return s
}
