package minority

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
)

// A FaultKind says what a Fault does to a member or to its links.
type FaultKind string

// The kinds of faults. The last three affect only frames, after the port has acknowledged them, while rows still
// arrive on time.
const (
	Crash         FaultKind = "crash"
	Cut           FaultKind = "cut"
	Loss          FaultKind = "loss"
	SlowLink      FaultKind = "slow link"
	LateFrames    FaultKind = "late frames"
	ThinLink      FaultKind = "thin link" // passes one frame per Fault.Delay, apart from those of the control lane
	DroppedFrames FaultKind = "dropped frames"
)

var faultKinds = []FaultKind{Crash, Cut, Cut, Loss, SlowLink, LateFrames, ThinLink, DroppedFrames, DroppedFrames}

// A Fault affects one member, or some of its links, until the end of a run.
type Fault struct {
	Kind   FaultKind
	Member fabric.MemberID
	// To lists the peers to which the member's links are faulty, and From those from which they are.
	To   []fabric.MemberID
	From []fabric.MemberID

	Delay time.Duration // of SlowLink, LateFrames and ThinLink
	Loss  float64       // the probability of Loss

	// After is the time until the fault begins. If Off is not zero, the fault then flaps: it is present for the
	// time On, and absent for the time Off.
	After time.Duration
	On    time.Duration
	Off   time.Duration
}

func (f *Fault) affects(from, to fabric.MemberID) bool {
	outgoing := from == f.Member && slices.Contains(f.To, to)
	incoming := to == f.Member && slices.Contains(f.From, from)
	return outgoing || incoming
}

// RandomFaults returns one or two faults for each member of a random minority of the members 1 to n. They begin
// within a few seconds.
func RandomFaults(r *rand.Rand, n int) (faults []Fault) {
	ids := shuffledMembers(r, n)
	for _, id := range ids[:(n-1)/2] {
		for range 1 + r.IntN(2) {
			faults = append(faults, randomFault(r, id, n))
		}
	}
	return faults
}

func randomFault(r *rand.Rand, id fabric.MemberID, n int) Fault {
	f := Fault{
		Kind:   faultKinds[r.IntN(len(faultKinds))],
		Member: id,
		After:  logUniform(r, 100*time.Millisecond, 7),
	}

	peers := slices.DeleteFunc(shuffledMembers(r, n), func(peer fabric.MemberID) bool { return peer == id })
	peers = peers[:1+r.IntN(len(peers))]
	switch r.IntN(3) {
	case 0:
		f.To = peers
	case 1:
		f.From = peers
	default:
		f.To = peers
		f.From = peers
	}

	switch f.Kind {
	case Loss:
		f.Loss = 0.1 + 0.8*r.Float64()
	case SlowLink, ThinLink:
		f.Delay = logUniform(r, 50*time.Millisecond, 6)
	case LateFrames:
		f.Delay = logUniform(r, 200*time.Millisecond, 7)
	}

	if r.IntN(3) == 0 {
		f.On = logUniform(r, 50*time.Millisecond, 7)
		f.Off = logUniform(r, 50*time.Millisecond, 7)
	}
	return f
}

func shuffledMembers(r *rand.Rand, n int) (ids []fabric.MemberID) {
	for _, i := range r.Perm(n) {
		ids = append(ids, fabric.MemberID(i+1))
	}
	return ids
}

// logUniform returns a duration between least and least<<doublings, in which each doubling is equally likely.
func logUniform(r *rand.Rand, least time.Duration, doublings int) time.Duration {
	low := least << r.IntN(doublings)
	return (low + time.Duration(r.Int64N(int64(low)))).Round(time.Millisecond)
}

// Healthy returns those of the members 1 to n that have none of the faults.
func Healthy(n int, faults []Fault) (ids []fabric.MemberID) {
	for id := fabric.MemberID(1); int(id) <= n; id++ {
		if !slices.ContainsFunc(faults, func(f Fault) bool { return f.Member == id }) {
			ids = append(ids, id)
		}
	}
	return ids
}

// An Injector applies faults to a simulation of the members 1 to Members.
type Injector struct {
	Net     *sim.Network
	Members int
	// Link describes a link without faults.
	Link sim.Faults
	// SetCrashed stops or restarts a member, and SetCut cuts or restores one direction of a link. Each is called
	// only for a change.
	SetCrashed func(id fabric.MemberID, crashed bool)
	SetCut     func(from, to fabric.MemberID, cut bool)

	// Progress, if not nil, is told of restarts.
	Progress *Progress

	present []*Fault
	late    []lateFrame
	healed  bool
	crashed map[fabric.MemberID]bool
	cut     map[[2]fabric.MemberID]bool
	freeAt  map[[2]fabric.MemberID]time.Duration // when a thin link has passed its backlog
}

type lateFrame struct {
	to     *sim.Port
	arrive func() // has an effect only once
}

// Inject schedules the faults.
func (in *Injector) Inject(faults []Fault) {
	in.crashed = map[fabric.MemberID]bool{}
	in.cut = map[[2]fabric.MemberID]bool{}
	in.freeAt = map[[2]fabric.MemberID]time.Duration{}
	for _, f := range faults {
		in.Net.After(f.After, func() { in.begin(&f) })
	}
}

// Heal ends all faults, and lets the late frames arrive.
func (in *Injector) Heal() {
	in.healed = true
	in.present = nil
	in.apply()

	for _, f := range in.late {
		f.to.After(0, f.arrive)
	}
}

func (in *Injector) begin(f *Fault) {
	if in.healed {
		return
	}

	in.present = append(in.present, f)
	in.apply()
	if f.Off != 0 {
		in.Net.After(f.On, func() { in.interrupt(f) })
	}
}

func (in *Injector) interrupt(f *Fault) {
	in.present = slices.DeleteFunc(in.present, func(other *Fault) bool { return other == f })
	in.apply()
	in.Net.After(f.Off, func() { in.begin(f) })
}

// apply makes all members and links reflect the present faults.
func (in *Injector) apply() {
	for from := fabric.MemberID(1); int(from) <= in.Members; from++ {
		crashed := slices.ContainsFunc(in.present, func(f *Fault) bool { return f.Kind == Crash && f.Member == from })
		if crashed != in.crashed[from] {
			in.crashed[from] = crashed
			in.SetCrashed(from, crashed)
			if !crashed && in.Progress != nil {
				in.Progress.Restarted(in.Net.Now())
			}
		}

		for to := fabric.MemberID(1); int(to) <= in.Members; to++ {
			if to != from {
				in.applyToLink(from, to)
			}
		}
	}
}

func (in *Injector) applyToLink(from, to fabric.MemberID) {
	link := in.Link
	cut := false
	for _, f := range in.present {
		switch {
		case !f.affects(from, to):
		case f.Kind == Cut:
			cut = true
		case f.Kind == Loss:
			link.Loss = max(link.Loss, f.Loss)
		case f.Kind == SlowLink:
			link.Delay += f.Delay
			link.RetransmitLater += 2 * f.Delay
		}
	}

	if err := in.Net.SetLink(from, to, link); err != nil {
		panic(fmt.Sprintf("minority: cannot apply the faults %+v: %v", in.present, err))
	}
	if key := [2]fabric.MemberID{from, to}; cut != in.cut[key] {
		in.cut[key] = cut
		in.SetCut(from, to, cut)
	}
}

// Pass calls deliver with frames that have arrived at a port, unless a fault drops them. If a fault delays them,
// it makes the call later, provided that the port's process still runs. A nil Injector has no faults.
func (in *Injector) Pass(from fabric.MemberID, to *sim.Port, frames []fabric.Frame, deliver func([]fabric.Frame)) {
	if in == nil {
		deliver(frames)
		return
	}

	var delay, perFrame time.Duration
	for _, f := range in.present {
		switch {
		case !f.affects(from, to.ID()):
		case f.Kind == DroppedFrames:
			return
		case f.Kind == LateFrames:
			delay += f.Delay
		case f.Kind == ThinLink:
			perFrame += f.Delay
		}
	}
	if delay == 0 && perFrame == 0 {
		deliver(frames)
		return
	}

	link := [2]fabric.MemberID{from, to.ID()}
	for _, frame := range frames {
		wait := delay
		if frame.Lane != fabric.LaneControl && perFrame != 0 {
			in.freeAt[link] = max(in.freeAt[link], in.Net.Now()) + perFrame
			wait += in.freeAt[link] - in.Net.Now()
		}

		frame.Prefix = bytes.Clone(frame.Prefix)
		frame.Body = bytes.Clone(frame.Body)
		arrive := sync.OnceFunc(func() { deliver([]fabric.Frame{frame}) })
		in.late = append(in.late, lateFrame{to: to, arrive: arrive})
		to.After(wait, arrive)
	}
}
