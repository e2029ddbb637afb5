package election

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/suspect"
)

// Mode says what an arbiter does.
type Mode uint8

const (
	// Off: nothing. The zero value.
	Off Mode = iota
	// Observe: it decides and reports, and does not interfere.
	Observe
	// On: it decides and acts.
	On
)

var modeNames = [...]string{"off", "observe", "on"}

func (m Mode) String() string {
	if int(m) < len(modeNames) {
		return modeNames[m]
	}
	return fmt.Sprintf("mode %d", uint8(m))
}

// ParseMode is the inverse of String.
func ParseMode(s string) (Mode, error) {
	if i := slices.Index(modeNames[:], s); i >= 0 {
		return Mode(i), nil
	}
	return Off, fmt.Errorf("election: no mode %q: use off, observe or on", s)
}

// Bounds that are not settings.
const (
	// MaxMembers bounds the voters, outgoing ones included. With more the arbiter is off.
	MaxMembers = 32
	// MaxTermLift bounds how far a term in a peer's row may be above the own raft's. Otherwise one
	// wrong term would be forced on everybody.
	MaxTermLift = 1 << 16
	// maxAttempt bounds the attempts that a row may name. Rows beyond half of it are not followed,
	// so that nobody is led to the end of them.
	maxAttempt = 1 << 31
	// maxTermRuns bounds the terms whose first index is remembered, see position. maxPendingAppends
	// bounds the messages with entries that raft did not answer yet.
	maxTermRuns       = 16
	maxPendingAppends = 64
	// maxEvents bounds the events that wait for Take. The oldest are dropped.
	maxEvents = 256
)

// Config are an arbiter's settings. Zero stands for the default, except for Self.
type Config struct {
	// Self is this member.
	Self fabric.MemberID
	// SuspectAfter is the least silence after which a peer is suspected. For a peer whose mode is
	// Off, and that announces no beat, it is MaxSuspectAfter. Default 60ms.
	SuspectAfter time.Duration
	// MaxSuspectAfter bounds the suspect-after that results from observed delays. Default 1s.
	MaxSuspectAfter time.Duration
	// StallAfter is how long a leader's progress counter may stand still. It should be raft's
	// election timeout. Default 1s, as in etcd.
	StallAfter time.Duration
	// LeaderTimeout is the least silence after which a leader is suspected, if that is to be longer
	// than SuspectAfter. If it equals StallAfter, a silent or stalled leader is also not suspected
	// until the election timer of some member's raft has fired. It does not delay the suspicion of
	// a leader that is Down, and members may differ in it. At most StallAfter. Default none.
	LeaderTimeout time.Duration
	// WarmUp is for how long after its start this member waits StallAfter for its leader, unless
	// another voter suspects the leader too. Default none.
	WarmUp time.Duration
	// ProbesDisk says that the caller answers Output.ProbeDisk. Otherwise the disk is assumed to
	// be responsive unless raft fails to acknowledge entries.
	ProbesDisk bool
	// SettleTimeout bounds the wait for the ends of all logs to be known and published. Default
	// 15ms.
	SettleTimeout time.Duration
	// AttemptTimeout bounds an attempt: from an endorsement to the nominee's campaign, and from its
	// campaign until it leads. It has to cover three times the delay of a frame and two fsyncs.
	// Default 20ms.
	AttemptTimeout time.Duration
	// Hold bounds how long a message is kept from raft (E3, with MaxHold), and an election that
	// leads to no campaign. At least SettleTimeout + 4 × AttemptTimeout. Default 100ms, etcd's
	// tick.
	Hold time.Duration
	// MaxHold bounds Hold on a slow network, where SettleTimeout, AttemptTimeout and Hold are
	// doubled together as round trips require. Default 8 × Hold. Below 2 × Hold they never change.
	MaxHold time.Duration
	// Backoff is the pause after an election that was given up. Also for how long a transfer of
	// leadership is remembered. Default 1s, etcd's election timeout.
	Backoff time.Duration
	// Beat is how often a leader or candidate publishes its row at least, and everybody during an
	// election. Each row is a sign of life. Default 20ms, at most a third of SuspectAfter.
	Beat time.Duration
	// IdleBeat is the beat of all others. They are not suspected for less than three missed beats.
	// Default 5 × Beat.
	IdleBeat time.Duration
	// IdleAfter is how long a leader has nothing to replicate, and no read to confirm, before it
	// uses IdleBeat too. Default 10s.
	IdleAfter time.Duration
	// MaxHeld and MaxHeldBytes bound what is held. Messages beyond that go to raft at once. Default
	// 1024 messages, 16 MiB.
	MaxHeld      int
	MaxHeldBytes int
	// PreVote and CheckQuorum are raft's settings. With either of them raft itself frees a member
	// whose term is ahead, so campaigns against a working leader can be discarded. With neither
	// they are only delayed.
	PreVote, CheckQuorum bool
}

func orDefault[T comparable](v *T, d T) {
	var zero T
	if *v == zero {
		*v = d
	}
}

func (c Config) withDefaults() Config {
	orDefault(&c.SuspectAfter, 60*time.Millisecond)
	orDefault(&c.MaxSuspectAfter, max(time.Second, c.SuspectAfter))
	orDefault(&c.StallAfter, time.Second)
	orDefault(&c.SettleTimeout, 15*time.Millisecond)
	orDefault(&c.AttemptTimeout, 20*time.Millisecond)
	orDefault(&c.Hold, 100*time.Millisecond)
	orDefault(&c.MaxHold, 8*c.Hold)
	orDefault(&c.Backoff, time.Second)
	orDefault(&c.Beat, min(20*time.Millisecond, c.SuspectAfter/suspect.MissedBeats))
	orDefault(&c.IdleBeat, 5*c.Beat)
	orDefault(&c.IdleAfter, 10*time.Second)
	orDefault(&c.MaxHeld, 1024)
	orDefault(&c.MaxHeldBytes, 16<<20)
	return c
}

// Validate returns all faults of the settings, after defaults are filled in.
func (c Config) Validate() error {
	c = c.withDefaults()
	var errs []error
	bad := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf("election: "+format, args...))
		}
	}
	bad(c.Self == 0, "Self: must not be 0")
	for _, d := range []struct {
		name string
		d    time.Duration
	}{
		{"SuspectAfter", c.SuspectAfter}, {"MaxSuspectAfter", c.MaxSuspectAfter}, {"StallAfter", c.StallAfter}, {"SettleTimeout", c.SettleTimeout},
		{"AttemptTimeout", c.AttemptTimeout}, {"Hold", c.Hold}, {"MaxHold", c.MaxHold}, {"Backoff", c.Backoff}, {"Beat", c.Beat}, {"IdleBeat", c.IdleBeat}, {"IdleAfter", c.IdleAfter},
	} {
		bad(d.d <= 0, "%s: %v is not positive", d.name, d.d)
	}
	bad(c.WarmUp < 0, "WarmUp: %v is negative", c.WarmUp)
	bad(c.MaxHeld < 1, "MaxHeld: %d is not positive", c.MaxHeld)
	bad(c.MaxHeldBytes < 1, "MaxHeldBytes: %d is not positive", c.MaxHeldBytes)
	bad(c.MaxSuspectAfter < c.SuspectAfter, "MaxSuspectAfter: %v is below SuspectAfter %v", c.MaxSuspectAfter, c.SuspectAfter)
	bad(c.LeaderTimeout < 0 || c.LeaderTimeout > c.StallAfter, "LeaderTimeout: %v is not between 0 and StallAfter %v: raft's own elections would be held back", c.LeaderTimeout, c.StallAfter)
	bad(c.MaxHold < c.Hold, "MaxHold: %v is below Hold %v", c.MaxHold, c.Hold)
	bad(c.Beat > c.SuspectAfter/suspect.MissedBeats, "Beat: %v is more than a third of SuspectAfter %v: a peer would be suspected for too few beats missed", c.Beat, c.SuspectAfter)
	bad(c.IdleBeat < c.Beat, "IdleBeat: %v is below Beat %v", c.IdleBeat, c.Beat)
	bad(c.IdleBeat > c.MaxSuspectAfter/suspect.MissedBeats, "IdleBeat: %v is more than a third of MaxSuspectAfter %v", c.IdleBeat, c.MaxSuspectAfter)
	bad(c.Hold < c.SettleTimeout+4*c.AttemptTimeout, "Hold: %v is below SettleTimeout + 4 × AttemptTimeout = %v: a third attempt would come too late", c.Hold, c.SettleTimeout+4*c.AttemptTimeout)
	return errors.Join(errs...)
}

// Members is the configuration as this member knows it. Ids may be in both Voters and Outgoing, as
// the halves of a joint configuration overlap.
type Members struct {
	// Voters are the voters of the configuration in force, or the incoming half of a joint one.
	Voters []fabric.MemberID
	// Outgoing are the voters of a joint configuration's other half.
	Outgoing []fabric.MemberID
	// Learners count in no majority.
	Learners []fabric.MemberID
	// Epoch rises with each change, and is the same at all members for the same configuration; the
	// index of the entry that changed it will do. 0: unknown. Elections work without it, views do
	// not.
	Epoch uint64
	// Stock: a voter publishes no rows. The arbiter is off then, since such a member neither
	// endorses nor holds back campaigns.
	Stock bool
	// Applied: the configuration has all changes up to this index at least. So the applied index is
	// read first, and the members after it. 0: unknown. Elections and views work without it.
	Applied uint64
}
