package simulate

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// orderPlants are the bugs for the invariants O6 to O9. Those that need an edit to the code are in
// plants_order_edits_test.go.
var orderPlants = []plant{
	{
		check:   checkO6,
		name:    "a member receives a frame that differs only in the digest",
		members: 3,
		put: onOrder(func(n *node, e memberEngine) memberEngine {
			return otherFrames{memberEngine: e, n: n, body: []byte{0x80, 0}} // This is another encoding of 0.
		}, checkO2),
	},
	{
		check:   checkO6,
		name:    "a member traces another entry and nobody compares digests",
		members: 3,
		put: onOrder(func(n *node, e memberEngine) memberEngine {
			other := otherFrames{memberEngine: e, n: n, body: []byte{1}}
			return alteredOutput{memberEngine: other, alter: func(out *engine.Output) { out.Mismatches = nil }}
		}, checkO2),
	},
	{
		check:   checkO7,
		name:    "the digest covers a frame that is not delivered",
		members: 3,
		put: onOrderOutput(func(out *engine.Output) {
			out.Order = slices.DeleteFunc(out.Order, func(e endpoint.Event) bool {
				return e.View == nil && len(e.Body) == 1
			})
		}),
	},
	{
		check:   checkO7,
		name:    "appends enter the digest without reaching raft",
		members: 3,
		put:     onOrderOutput(func(out *engine.Output) { out.Ordered = nil }),
	},
	{
		check:   checkO8,
		name:    "appends are also sent outside the order",
		members: 3,
		put:     onOrder(func(_ *node, e memberEngine) memberEngine { return directAppends{memberEngine: e} }),
	},
	{
		check:   checkO8,
		name:    "episodes are not reported",
		members: 3,
		put:     onOrderOutput(func(out *engine.Output) { out.Bypasses = nil }),
	},
	{
		check:   checkO8,
		name:    "episodes are reported as empty",
		members: 3,
		put: onOrderOutput(func(out *engine.Output) {
			for i := range out.Bypasses {
				out.Bypasses[i].Messages = 0
			}
		}),
	},
	{
		check:   checkO9,
		name:    "messages that have waited too long are never sent",
		members: 3,
		put:     onOrder(func(_ *node, e memberEngine) memberEngine { return neverBypasses{memberEngine: e} }),
	},
}

// onOrder plants a bug by wrapping the engine, in runs whose view changes wait for stalled disks. It
// mutes the checks that would catch the bug first.
func onOrder(wrap func(n *node, e memberEngine) memberEngine, mute ...string) func(cfg *Config) {
	return onViews(func(cfg *Config) {
		cfg.Duration = 20 * time.Second
		cfg.hooks.engine = wrap
		cfg.hooks.schedule = stalledViewChange
		cfg.hooks.size = commandLen // Large entries only slow the search down.

		cfg.hooks.mute = map[string]bool{}
		for _, check := range mute {
			cfg.hooks.mute[check] = true
		}
	})
}

func onOrderOutput(alter func(*engine.Output)) func(cfg *Config) {
	return onOrder(func(_ *node, e memberEngine) memberEngine { return alteredOutput{memberEngine: e, alter: alter} })
}

// stalledViewChange returns a schedule that pauses a member while the disk of another may stall.
func stalledViewChange([]Fault) []Fault {
	return []Fault{
		{Number: 0, Kind: "storage-stall", At: 4 * time.Second, For: 2 * time.Second},
		{Number: 1, Kind: "pause", At: 4 * time.Second, For: 3 * time.Second},
	}
}

// alteredOutput is an engine whose output is changed by alter.
type alteredOutput struct {
	memberEngine
	alter func(*engine.Output)
}

func (a alteredOutput) Take() engine.Output {
	out := a.memberEngine.Take()
	a.alter(&out)
	return out
}

// otherFrames is an engine that gives member 2 another body for each frame that opens a turn.
type otherFrames struct {
	memberEngine
	n    *node
	body []byte
}

func (o otherFrames) AgreedFrame(now endpoint.Instant, from fabric.MemberID, f *fabric.Frame) {
	// Such a frame consists of the header of endpoint/wire.go and a single zero.
	const openingLen = 1 + 2 + 8 + 8 + 1 + 1
	if o.n.m.id == 2 && len(f.Body) == openingLen && f.Body[0] == 0 {
		f.Body = append(f.Body[:openingLen-1], o.body...)
	}
	o.memberEngine.AgreedFrame(now, from, f)
}

// directAppends is an engine that sends a direct copy of each ordered append.
type directAppends struct{ memberEngine }

func (d directAppends) Send(now endpoint.Instant, msgs []*raftpb.Message, dst []engine.Frame) []engine.Frame {
	dst = d.memberEngine.Send(now, msgs, dst)
	for i := range dst {
		if f := &dst[i]; f.By == engine.ByOrder && f.M.GetType() == raftpb.MsgApp {
			f.By = directRoute
			f.Class = fabric.ClassFIFO
			f.Lane = fabric.LaneAppend
		}
	}
	return dst
}

// neverBypasses is an engine that keeps the messages which ordered delivery gives up.
type neverBypasses struct{ memberEngine }

func (b neverBypasses) Next(now endpoint.Instant) (engine.Action, bool) {
	for {
		a, ok := b.memberEngine.Next(now)
		if a.Frame == nil || !isOrderedKind(a.Frame.M) {
			return a, ok
		}
	}
}
