package engine

import (
	"reflect"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

const ms = time.Millisecond

// These constants are the port indexes of a testEngine.
const (
	udp = iota
	stream
	relay
	bulk
)

// testEngine is an Engine whose clock, ports and raft are simulated by the test.
type testEngine struct {
	*Engine
	t  testing.TB
	at time.Duration
}

// newTestEngine returns the engine of member self, connected to peers over udp and stream. If
// change is not nil, it modifies the configuration.
func newTestEngine(t testing.TB, self fabric.MemberID, change func(*Config), peers ...fabric.MemberID) *testEngine {
	t.Helper()
	cfg := Config{
		Self:        self,
		Incarnation: 1,
		Rafthttp:    true,
		Ports: []reach.Fabric{
			udp:    {Datagrams: true, MaxFrame: 4 << 20},
			stream: {Stream: true, MaxFrame: 32 << 20},
			relay:  {Relay: true, MaxFrame: 32 << 20},
		},
		Order: endpoint.Config{
			Settings: endpoint.Settings{
				Settings: viewchange.Settings{Self: self, Incarnation: 1, ExternalConfig: true, NewMember: true},
			},
			Detector:      viewchange.DetectorConfig{SuspectAfter: reach.SuspectAfter},
			Heartbeat:     10 * ms,
			IdleHeartbeat: 200 * ms,
		},
	}
	if change != nil {
		change(&cfg)
	}

	p := &testEngine{t: t, at: ms}
	var err error
	p.Engine, err = New(cfg, p.now())
	if err != nil {
		t.Fatal(err)
	}

	for _, id := range peers {
		p.meet(id)
	}
	return p
}

// newBulkEngine is like newTestEngine, but the peers are connected on a bulk port too.
func newBulkEngine(t testing.TB, self fabric.MemberID, peers ...fabric.MemberID) *testEngine {
	t.Helper()
	p := newTestEngine(t, self, func(c *Config) { c.BulkPort = bulk }, peers...)
	for _, id := range peers {
		p.BulkLink(p.now(), id, true)
	}
	return p
}

// meet adds a peer that is connected over udp and stream.
func (p *testEngine) meet(id fabric.MemberID) {
	p.AddPeer(p.now(), id, false)
	p.Handshake(p.now(), id, 1, Features{Rows: true, Native: true, Ordered: true})
	p.Proposals.Authenticated(id, 1)
	p.Link(p.now(), id, stream, true)
	p.Link(p.now(), id, udp, true)
}

func (p *testEngine) now() endpoint.Instant {
	return endpoint.Instant{Mono: p.at, Clock: fabric.Time{Nanos: int64(p.at), Logical: true}}
}

// pass advances the clock by d and calls Advance at every deadline.
func (p *testEngine) pass(d time.Duration) {
	end := p.at + d
	for {
		due := max(p.Deadline(), p.at)
		if due > end {
			p.at = end
			return
		}

		p.at = due
		p.Advance(p.now())
		if due == end {
			return
		}
	}
}

// send passes m to Send and returns the resulting frame, or nil if nothing is sent.
func (p *testEngine) send(m *raftpb.Message) *Frame {
	p.t.Helper()
	frames := p.Send(p.now(), []*raftpb.Message{m}, nil)
	if len(frames) == 0 {
		return nil
	}
	return &frames[0]
}

// published returns all pending rows and their destinations by port.
func (p *testEngine) published() (rows []fabric.Row, to map[int][]fabric.MemberID) {
	to = map[int][]fabric.MemberID{}
	if p.Outbox.HasBroadcast() {
		p.Observe(p.now(), nil)
	}

	for {
		row, port, ids, ok := p.NextRow(p.now())
		if !ok {
			return rows, to
		}
		row.Sections = append([]byte(nil), row.Sections...)
		rows = append(rows, row)
		to[port] = append(to[port], ids...)
	}
}

// resent drains the pending actions and returns their raft messages.
func (p *testEngine) resent() (frames []Frame) {
	for {
		a, ok := p.Next(p.now())
		if !ok {
			return frames
		}
		if a.Frame != nil {
			frames = append(frames, *a.Frame)
		}
	}
}

// beginViews makes the member take part in views with the given voters.
func (p *testEngine) beginViews(voters ...fabric.MemberID) {
	p.t.Helper()
	cfg := viewchange.Config{Epoch: 1, Voters: voters}
	s := p.cfg.Order.Settings.Settings
	s.Config = cfg

	saved, err := viewchange.InitialState(s)
	if err == nil {
		err = p.BeginViews(p.now(), cfg, saved)
	}
	if err != nil {
		p.t.Fatal(err)
	}
}

// arbitrated enables the arbiter in c.
func arbitrated(c *Config) {
	c.Elections = &election.Config{Self: c.Self, SuspectAfter: reach.SuspectAfter, PreVote: true, CheckQuorum: true}
}

// elect turns on arbitrated elections among the given voters.
func (p *testEngine) elect(voters ...fabric.MemberID) {
	p.t.Helper()
	if err := p.SetMembers(p.now(), election.Members{Voters: voters}); err != nil {
		p.t.Fatal(err)
	}
	p.SetMode(p.now(), election.On)
}

// message returns a raft message of term 5.
func message(kind raftpb.MessageType, from, to, index uint64) *raftpb.Message {
	return &raftpb.Message{Type: kind.Enum(), From: new(from), To: new(to), Term: new(uint64(5)), Index: new(index)}
}

// proposal12 returns a proposal that member 1 forwards to member 2.
func proposal12(data string) *raftpb.Message {
	return &raftpb.Message{
		Type:    raftpb.MsgProp.Enum(),
		From:    new(uint64(1)),
		To:      new(uint64(2)),
		Entries: []*raftpb.Entry{{Data: []byte(data)}},
	}
}

func TestEveryOutputFieldMakesIdleFalse(t *testing.T) {
	if !(&Engine{env: new(env), Queue: &Queue{env: new(env)}}).Idle() {
		t.Error("Idle() = false for an engine without output")
	}
	for i := range reflect.TypeFor[Output]().NumField() {
		e := &Engine{env: new(env), Queue: &Queue{env: new(env)}}
		switch f := reflect.ValueOf(&e.out).Elem().Field(i); f.Kind() {
		case reflect.Slice:
			f.Set(reflect.MakeSlice(f.Type(), 1, 1))
		case reflect.Bool:
			f.SetBool(true)
		case reflect.Pointer:
			f.Set(reflect.New(f.Type().Elem()))
		default:
			f.Field(0).SetUint(1)
		}
		if e.Idle() {
			t.Errorf("Idle() = true although Output.%s is set", reflect.TypeFor[Output]().Field(i).Name)
		}
	}
}
