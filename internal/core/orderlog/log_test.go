package orderlog

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/bulkhash"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// viewNumbered returns a view that differs from all others with another number.
func viewNumbered(number uint64) *viewchange.View {
	return &viewchange.View{Origin: 1, Number: number, Config: viewchange.Config{Epoch: 1, Voters: []fabric.MemberID{1, 2}}}
}

// A member feeds a Log as the engine would. The n-th frame of each view has the sequence number n and
// the time n.
type member struct {
	*Log
	now time.Duration
}

// newMember returns a member that has joined view 1.
func newMember() *member {
	m := &member{Log: New()}
	m.join(1)
	return m
}

func (m *member) join(view uint64) {
	m.Install(m.now, &viewchange.Installed{View: viewNumbered(view), Member: true})
}

func (m *member) stay(view uint64) {
	m.Install(m.now, &viewchange.Installed{View: viewNumbered(view), Member: true, Stayed: true})
}

func (m *member) leave(view uint64) {
	m.Install(m.now, &viewchange.Installed{View: viewNumbered(view)})
}

// nextFrame returns the next frame of the view, which member 1 has sent.
func (m *member) nextFrame(body string) *endpoint.Event {
	delivered, _ := m.Delivered()
	return &endpoint.Event{
		From:      viewchange.Instance{Member: 1},
		Seq:       delivered + 1,
		Timestamp: fabric.Timestamp{Time: int64(delivered + 1)},
		Body:      []byte(body),
	}
}

// deliver delivers one frame without messages for each body.
func (m *member) deliver(bodies ...string) {
	for _, body := range bodies {
		m.deliverFrame(m.nextFrame(body))
	}
}

func (m *member) deliverFrame(e *endpoint.Event) {
	m.Deliver(m.now, e, audit.HashFrame(e.Body), &wire.Scattering{})
}

// confirm reports that all members have the first n frames of the view.
func (m *member) confirm(n int64) {
	m.Confirm(m.view, fabric.Timestamp{Time: n})
}

func (m *member) digest() Digest {
	_, d := m.Delivered()
	return d
}

// Members of different releases compare their digests, so the definition must not change unnoticed.
func TestDigestIsBLAKE3ChainOverViewAndFrames(t *testing.T) {
	var want Digest
	link := func(body string, fields ...uint64) {
		b, err := binary.Append(want[:], binary.LittleEndian, fields)
		if err != nil {
			t.Fatal(err)
		}
		if body != "" {
			sum := bulkhash.Sum([]byte(body))
			content := bulkhash.Sum(append([]byte{0}, sum[:]...))
			b = append(b, content[:]...)
		}
		want = bulkhash.Sum(b)
	}
	link("", 1, 1, viewNumbered(1).ID().Hash)
	link("first", 1, 1, 1, 0)
	link("second", 7, 8, 9, 10)

	m := newMember()
	m.deliver("first")
	second := &endpoint.Event{
		From:      viewchange.Instance{Member: 7},
		Seq:       8,
		Timestamp: fabric.Timestamp{Time: 9, Logical: 10},
		Body:      []byte("second"),
	}
	m.deliverFrame(second)

	if frames, got := m.Delivered(); frames != 2 || got != want {
		t.Errorf("Delivered() = %d, %x, want 2, %x", frames, got, want)
	}
}

// O7: The digest covers the sender, sequence number, timestamp and body of every frame, and nothing else.
func TestDigestCoversExactlyWhatAllMembersDeliver(t *testing.T) {
	digestAfter := func(change func(*member, *endpoint.Event)) Digest {
		m := newMember()
		e := m.nextFrame("body")
		change(m, e)
		m.deliverFrame(e)
		m.deliver("a later frame")
		return m.digest()
	}
	unchanged := digestAfter(func(*member, *endpoint.Event) {})

	for name, change := range map[string]func(*member, *endpoint.Event){
		"the view":         func(m *member, _ *endpoint.Event) { m.join(2) },
		"an earlier frame": func(m *member, _ *endpoint.Event) { m.deliver("") },
		"the sender":       func(_ *member, e *endpoint.Event) { e.From.Member++ },
		"the number":       func(_ *member, e *endpoint.Event) { e.Seq++ },
		"the time":         func(_ *member, e *endpoint.Event) { e.Timestamp.Time++ },
		"the logical time": func(_ *member, e *endpoint.Event) { e.Timestamp.Logical++ },
		"the body":         func(_ *member, e *endpoint.Event) { e.Body[3]++ },
	} {
		if digestAfter(change) == unchanged {
			t.Errorf("the digest does not cover %s", name)
		}
	}

	for name, change := range map[string]func(*member, *endpoint.Event){
		"the local clock":  func(m *member, _ *endpoint.Event) { m.now++ },
		"the route":        func(_ *member, e *endpoint.Event) { e.Relayed = true },
		"the confirmation": func(_ *member, e *endpoint.Event) { e.Safe = true },
		"the wait":         func(_ *member, e *endpoint.Event) { e.WaitedFor = 2 },
	} {
		if digestAfter(change) != unchanged {
			t.Errorf("the digest covers %s, which differs between members", name)
		}
	}
}

func TestMemberThatJoinsHasSameDigestAsOneThatStays(t *testing.T) {
	stayer := newMember()
	stayer.deliver("old")
	stayer.stay(2)
	stayer.deliver("new")

	joiner := &member{Log: New()}
	joiner.join(2)
	joiner.deliver("new")

	if frames, got := stayer.Delivered(); frames != 1 || got != joiner.digest() {
		t.Errorf("Delivered() = %d, %x, want 1, %x", frames, got, joiner.digest())
	}
}

func TestPositionIsConfirmedWhenSafeReachesItsTimestamp(t *testing.T) {
	m := newMember()
	m.deliver("a", "b", "c")

	for _, step := range []struct {
		name string
		view uint64
		safe fabric.Timestamp
		want uint64
	}{
		{name: "before the first frame", view: 1, safe: fabric.Timestamp{Logical: 9}, want: 0},
		{name: "in another view", view: 2, safe: fabric.Timestamp{Time: 9}, want: 0},
		{name: "at the second frame", view: 1, safe: fabric.Timestamp{Time: 2}, want: 2},
		{name: "back at the first frame", view: 1, safe: fabric.Timestamp{Time: 1}, want: 2},
		{name: "after the last frame", view: 1, safe: fabric.Timestamp{Time: 9}, want: 3},
	} {
		m.Confirm(viewNumbered(step.view).ID(), step.safe)
		t.Run(step.name, func(t *testing.T) { wantComparison(t, m, m, Comparison{Frames: step.want}) })
	}
}
