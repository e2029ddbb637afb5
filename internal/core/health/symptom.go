package health

import "time"

// Symptoms is a set of things that are wrong with a member. A lower bit explains more, and is reported
// first. The bits are part of the wire format.
type Symptoms uint16

// The symptoms. Package status describes them.
const (
	CutOff Symptoms = 1 << iota
	Defragmenting
	DiskHung
	DamagedData
	StarvedOfCPU
	DiskSlow
	ApplyStalled
	LossyLink

	allSymptoms Symptoms = 1<<iota - 1
)

const (
	// disabling holds the symptoms with which a member cannot serve clients properly. With the others it
	// is only slow.
	disabling = CutOff | Defragmenting | DiskHung | DamagedData | ApplyStalled
	// draining holds the symptoms for which clients should leave a member (invariant N3).
	draining = disabling | DiskSlow
)

// Has reports whether s contains any of the given symptoms.
func (s Symptoms) Has(any Symptoms) bool { return s&any != 0 }

// first returns the lowest symptom in s, or 0.
func (s Symptoms) first() Symptoms { return s & -s }

func (s *Symptoms) addIf(symptom Symptoms, present bool) {
	if present {
		*s |= symptom
	}
}

// These durations apply with an election timeout of up to a second, and grow with a longer one.
const (
	// silentAfter is the silence after which a peer is unreachable. It covers three rows.
	silentAfter = 750 * time.Millisecond
	// stuckAfter is how long a write or a committed entry may wait.
	stuckAfter = 700 * time.Millisecond
	// settleAfter is how long a statistic must exceed its threshold before it is a symptom, and how long
	// a symptom outlasts its condition.
	settleAfter = time.Second
)

// A latch adds hysteresis to a condition.
type latch struct {
	on bool
	// changing is set while the condition differs from on, which it has done since the time since.
	changing bool
	since    time.Duration
}

// update turns the latch on after the condition has held for onAfter, and off after it has failed for
// offAfter. It returns the new state.
func (l *latch) update(now time.Duration, condition bool, onAfter, offAfter time.Duration) bool {
	if condition == l.on {
		l.changing = false
		return l.on
	}
	if !l.changing {
		l.changing = true
		l.since = now
	}

	delay := onAfter
	if l.on {
		delay = offAfter
	}
	if now-l.since >= delay {
		*l = latch{on: condition}
	}
	return l.on
}

// rising reports whether the condition holds, but not for long enough yet.
func (l *latch) rising() bool { return l.changing && !l.on }

// falling reports whether the condition has ended, but not for long enough yet.
func (l *latch) falling() bool { return l.changing && l.on }
