package placement

import (
	"slices"
	"time"
)

// This file measures distances. Load lengthens the leader's round trips, but would follow the leadership. A
// round-trip time therefore counts as soon as it is shorter than the known one, whereas a longer one counts only
// if it has lasted for a whole window without load.

const (
	// window is also the time after which a peer without measurements no longer counts towards a majority.
	window = 10 * time.Second
	// maxQuietBytes is the size of the entries that a window without load may store. They fit a link of 1 Mbit/s.
	maxQuietBytes = 320 << 10
	// The published distance changes only by more than one in hysteresis, so that members rarely disagree about it.
	hysteresis = 8
)

// A link holds the round-trip time to one peer.
type link struct {
	rtt       time.Duration // 0 if unknown
	shortest  time.Duration // in the current window, or 0
	sampledAt time.Duration
}

func (l *link) sample(now, rtt time.Duration) {
	// A peer that has been away may have moved.
	if now >= l.sampledAt+window {
		*l = link{}
	}

	l.rtt = minKnown(l.rtt, rtt)
	l.shortest = minKnown(l.shortest, rtt)
	l.sampledAt = now
}

func minKnown(known, sample time.Duration) time.Duration {
	if known == 0 {
		return sample
	}
	return min(known, sample)
}

// A loadWindow tells whether the current window has had any load.
type loadWindow struct {
	endsAt time.Duration
	stored uint64 // View.StoredBytes at its beginning
	loaded bool
}

// observeLoad ends the window if it is over. loaded is set if something other than the stored entries shows load.
func (p *Planner) observeLoad(stored uint64, loaded bool) {
	w := &p.load
	w.loaded = w.loaded || loaded
	if p.now < w.endsAt {
		return
	}

	quiet := !w.loaded && stored-w.stored <= maxQuietBytes
	for _, q := range p.peers {
		if quiet && q.link.shortest != 0 {
			q.link.rtt = q.link.shortest
		}
		q.link.shortest = 0
	}
	*w = loadWindow{endsAt: p.now + window, stored: stored}
}

// updateDistance renews the distance in this member's report.
func (p *Planner) updateDistance(v *View) {
	measured := p.measureDistance(v).Truncate(time.Millisecond)
	if published := p.report.Distance; (measured - published).Abs() > published/hysteresis {
		p.report.Distance = measured
	}
}

// measureDistance returns the round-trip time to the nearest majority of the voters.
func (p *Planner) measureDistance(v *View) time.Duration {
	voters := 1
	trips := append(p.trips[:0], 0) // This member is part of the majority.
	for i := range v.Peers {
		if !v.Peers[i].Voter {
			continue
		}
		voters++

		if l := &p.peer(v.Peers[i].ID).link; l.rtt != 0 && p.now < l.sampledAt+window {
			trips = append(trips, l.rtt)
		}
	}
	p.trips = trips

	if len(trips) <= voters/2 {
		return Unknown
	}
	slices.Sort(trips)
	return min(trips[voters/2], Unknown)
}
