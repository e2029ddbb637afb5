package schedule

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/raftdv/dv/internal/base/priority"
	"github.com/raftdv/dv/internal/base/suspect"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/network/reach"
)

// These constants describe the network.
const (
	// FrameBytes is the size of the largest IP packet.
	FrameBytes = 1500
	// FrameOverhead counts the further bytes that a frame takes on the wire: the preamble, Ethernet
	// header, VLAN tag, checksum and interpacket gap.
	FrameOverhead = 42
	// SwitchDelay is the time that the switch and the cables are assumed to take, in addition to the time
	// for which the switch stores a frame.
	SwitchDelay = 10 * time.Microsecond

	// minFrameBytes is the size of the smallest Ethernet frame. Linux rejects a schedule with an interval
	// that is too short to send one.
	minFrameBytes = 64
)

// These limits follow from the default timers of etcd-dv.
const (
	// MaxCycle is the longest cycle. A heartbeat may wait for almost a cycle, and a link can count as
	// failed once a heartbeat is half an interval late.
	MaxCycle = engine.BusyBeat / 2

	// MaxLoadedDelivery is the longest time that a heartbeat may take behind its sender's entries. After
	// a longer one, the followers could suspect their leader.
	MaxLoadedDelivery = reach.SuspectAfter - leaderBeat

	// MaxValueTime is the time within which the largest value reaches all members. It is a third of etcd's
	// request timeout, which is five seconds plus two election timeouts.
	MaxValueTime = (5*time.Second + 2*engine.DefaultElectionTimeout) / 3

	// leaderBeat is the longest interval between the heartbeats of a busy leader.
	leaderBeat = reach.SuspectAfter / suspect.MissedBeats
)

// These sizes, in bytes, are cautious estimates for the udp fabric.
const (
	// payloadBytes is the part of a full frame that is left after the headers of IPv6, UDP and the fabric.
	payloadBytes = 1400
	// entryOverhead is what an append contains apart from the key and the value of its put.
	entryOverhead = 512
	// valueUnit is the unit to which the largest value is rounded down.
	valueUnit = 1 << 10
	// etcdMaxRequestBytes is the default of etcd's --max-request-bytes, which the largest value never exceeds.
	etcdMaxRequestBytes = 1536 << 10
)

// valueShare is the part of a member's capacity that a large value gets. The rest is left for heartbeats,
// acknowledgments, other writes, and windows that the sender fails to fill.
const valueShare = 0.75

// A slot lasts for preferredSlot, or for preferredFrames if those take longer, unless the cycle would
// then exceed MaxCycle. Shorter slots lower the latency, but lose more of the link to guard bands and
// to the unused end of each window.
const (
	preferredSlot   = 500 * time.Microsecond
	preferredFrames = 3
)

// ErrTooSlow means that every schedule for a network would conflict with the timers of etcd-dv.
var ErrTooSlow = errors.New("no schedule is fast enough for the timers of etcd-dv")

// A Schedule holds the times of one cycle. Use New to create it.
type Schedule struct {
	// Config has its defaults applied.
	Config

	// Cycle is the period of the schedule.
	Cycle time.Duration
	// Slot is each member's part of the cycle. It includes a guard band of length Guard at each end.
	Slot  time.Duration
	Guard time.Duration
	// Other is the length of the window for other traffic, which follows the last slot.
	Other time.Duration
}

// New returns the schedule for a network. The error lists all invalid fields of cfg. If there are none,
// it wraps ErrTooSlow and gives the cause and a remedy.
func New(cfg Config) (Schedule, error) {
	cfg.Device = cmp.Or(cfg.Device, DefaultDevice)
	cfg.VLAN = cmp.Or(cfg.VLAN, DefaultVLAN)
	cfg.Priority = cmp.Or(cfg.Priority, DefaultPriority)
	if err := cfg.validate(); err != nil {
		return Schedule{}, err
	}

	s := Schedule{Config: cfg}
	s.Guard = roundUp(max(2*cfg.ClockError, cfg.Rate.timeFor(minFrameBytes)))

	members := time.Duration(cfg.Members)
	longestSlot := (MaxCycle / (2 * members)).Truncate(time.Microsecond)
	s.Slot = min(max(preferredSlot, s.slotFor(preferredFrames)), longestSlot)
	s.Cycle = 2 * members * s.Slot

	// A frame that starts at the end of its window must have left the switch before the first slot.
	s.Other = s.Cycle/2 - roundUp(cfg.Rate.FrameTime()+s.Transit())

	if err := s.checkTimers(); err != nil {
		return Schedule{}, fmt.Errorf("%w: %w", ErrTooSlow, err)
	}
	return s, nil
}

// slotFor returns the length of the shortest slot that is certain to hold a number of full frames.
func (s Schedule) slotFor(frames int) time.Duration {
	return roundUp(time.Duration(frames)*s.Rate.FrameTime() + s.clockMargin())
}

// clockMargin returns the part of a slot that is lost to the error of the clocks.
func (s Schedule) clockMargin() time.Duration { return 2*s.Guard + 2*s.ClockError }

// checkTimers returns an error if the cycle, which MaxCycle limits, leaves too little room.
func (s Schedule) checkTimers() error {
	frame := s.Rate.FrameTime()
	remedy := "use a faster link or fewer members"
	if s.clockMargin() > frame {
		remedy = "reduce the clock error with PTP and hardware timestamps, or use fewer members"
	}

	if s.Slot < s.slotFor(1) {
		return fmt.Errorf("heartbeats every %v allow a cycle of %v, and thus %d slots of %v, "+
			"but a slot needs %v for one frame and %v for the clock error: %s",
			engine.BusyBeat, MaxCycle, s.Members, s.Slot, roundUp(frame), s.clockMargin(), remedy)
	}
	if s.Other < frame+2*s.ClockError {
		return fmt.Errorf("heartbeats every %v allow a cycle of %v, which leaves no room for a frame of other "+
			"traffic: use a faster link", engine.BusyBeat, MaxCycle)
	}
	if s.LoadedDelivery() > MaxLoadedDelivery {
		return fmt.Errorf("under load, a leader's capacity of %v cannot carry heartbeats to %d followers "+
			"within %v, after which they may suspect it: %s",
			s.Capacity(), s.Members-1, MaxLoadedDelivery.Truncate(time.Millisecond), remedy)
	}
	return nil
}

// Window returns the time for which a member's gate for raft is open in each cycle.
func (s Schedule) Window() time.Duration { return s.Slot - 2*s.Guard }

// WindowStart returns the time in the cycle at which the window of a member opens. Members are
// indexed from 0.
func (s Schedule) WindowStart(member int) time.Duration {
	return time.Duration(member)*s.Slot + s.Guard
}

// OtherStart returns the time in the cycle at which the window for other traffic opens.
func (s Schedule) OtherStart() time.Duration { return time.Duration(s.Members) * s.Slot }

// Transit returns the time from the end of a full frame at the sender's card to its end at the receiver's.
func (s Schedule) Transit() time.Duration { return s.Rate.FrameTime() + SwitchDelay }

// certainWindow returns the part of a window that is open whatever the error of the clock.
func (s Schedule) certainWindow() time.Duration { return s.Window() - 2*s.ClockError }

// FramesPerWindow returns the number of full frames that a member can always send in one cycle.
func (s Schedule) FramesPerWindow() int { return int(s.certainWindow() / s.Rate.FrameTime()) }

// Capacity returns the rate at which one member can send IP packets of raft, to all peers together.
func (s Schedule) Capacity() Rate {
	bits := time.Duration(8 * FrameBytes * s.FramesPerWindow())
	return Rate(bits * time.Second / s.Cycle)
}

// Delivery returns the longest time from the sender's kernel to the receiver's card for the last of a
// positive number of queued frames, rounded up to a microsecond.
func (s Schedule) Delivery(frames int) time.Duration {
	windows := ceilDiv(frames, s.FramesPerWindow())
	inLastWindow := frames - (windows-1)*s.FramesPerWindow()

	// In the worst case, the frames are queued just too late for the first one to fit into a window.
	wait := time.Duration(windows)*s.Cycle - s.certainWindow() + s.Rate.FrameTime()
	return roundUp(wait + time.Duration(inLastWindow)*s.Rate.FrameTime() + s.Transit())
}

// LoadedDelivery returns the longest time that a vote or a heartbeat takes to the last of the peers, while its sender
// has more entries to send than its slot can carry. The sender then limits its queue; see priority.Backlog.
func (s Schedule) LoadedDelivery() time.Duration {
	peers := s.Members - 1

	// The queue holds what has left it within BacklogTime, which may have included one more window than usual.
	measured := ceilDiv(int(priority.BacklogTime+s.Cycle)*s.FramesPerWindow(), int(s.Cycle))

	// Each link may exceed its share of that by a frame, and has a minimum share.
	entries := max(measured+peers, peers*ceilDiv(priority.MinBacklog, payloadBytes))
	return s.Delivery(entries + peers)
}

// LongestSync returns how long a disk sync may take if an election under full load is to stay within three rounds.
// Three deliveries and two syncs must fit into half of etcd's default election timeout.
func (s Schedule) LongestSync() time.Duration {
	return (engine.DefaultElectionTimeout/2 - 3*s.LoadedDelivery()) / 2
}

// LargestValue returns the largest size in bytes, of key and value together, that reaches all members within
// MaxValueTime. Concurrent puts share that size. The result is a multiple of 1 KiB, and at most etcd's own limit.
func (s Schedule) LargestValue() int {
	frames := valueShare * float64(MaxValueTime/s.Cycle) * float64(s.FramesPerWindow())

	// A follower forwards the value to the leader, which then sends it to every follower.
	bytes := int(frames)/s.Members*payloadBytes - entryOverhead
	return min(bytes/valueUnit*valueUnit, etcdMaxRequestBytes)
}

// roundUp rounds d up to a whole number of microseconds.
func roundUp(d time.Duration) time.Duration { return ceilDiv(d, time.Microsecond) * time.Microsecond }
