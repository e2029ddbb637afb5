package timeline

import (
	"testing"
	"time"
)

const modelDuration = 4 * time.Second

// A failure is a period in which the leader of a model commits nothing.
type failure struct {
	at     time.Duration
	length time.Duration
	// A paused leader continues with its writes afterwards. Otherwise they are lost, and the failure ends
	// with an election of which the meter is not told.
	paused bool
}

// A model is a cluster of three that runs in steps of 1 ms. Member 0 stands for the current leader, which
// commits a write in one round trip. A follower needs half a round trip more in each direction.
type model struct {
	roundTrip    time.Duration
	interval     time.Duration // between the clients' writes, which go to each member in turn
	deadFollower bool          // member 2 ignores writes
	failures     []failure

	meter  *OutageMeter
	now    time.Duration
	term   uint64
	events map[time.Duration][]func()
	probes int
}

func (m *model) run() Outages {
	m.meter = NewOutageMeter(m.roundTrip, m.term)
	m.events = map[time.Duration][]func(){}

	disturb := func() { m.meter.Disturbed(m.now) }
	for _, f := range m.failures {
		m.after(f.at, disturb)
		if f.paused {
			m.after(f.at+f.length, disturb)
		} else {
			m.after(f.at+f.length, func() { m.term++ })
		}
	}

	for ; m.now < modelDuration; m.now += ms {
		m.runEvents()
		if m.now%m.interval == 0 {
			m.meter.Began(m.now)
			m.write(int(m.now/m.interval) % 3)
		}
		if m.meter.Probe(m.now) {
			m.probes++
			for member := range 3 {
				m.write(member)
			}
		}
		m.runEvents()
	}
	return m.meter.Outages(m.now)
}

func (m *model) after(delay time.Duration, event func()) {
	m.events[m.now+delay] = append(m.events[m.now+delay], event)
}

func (m *model) runEvents() {
	for m.events[m.now] != nil {
		due := m.events[m.now]
		delete(m.events, m.now)
		for _, event := range due {
			event()
		}
	}
}

// toLeader lets the leader handle a message after the delay, unless a failure holds it up or loses it.
func (m *model) toLeader(delay time.Duration, handle func()) {
	for _, f := range m.failures {
		remaining := f.at + f.length - m.now
		if m.now+delay < f.at || remaining <= 0 {
			continue
		}
		if !f.paused {
			return
		}
		delay = max(delay, remaining)
	}
	m.after(delay, handle)
}

func (m *model) write(member int) {
	if m.deadFollower && member == 2 {
		return
	}

	var hop time.Duration
	if member != 0 {
		hop = m.roundTrip / 2
	}

	began := m.now
	commit := func() {
		term := m.term
		m.after(hop, func() { m.meter.Acked(m.now, began, term) })
	}
	replicate := func() { m.toLeader(m.roundTrip, commit) }
	m.toLeader(hop, replicate)
}

// forEachModel runs a subtest for each combination of a round-trip time and a write rate.
func forEachModel(t *testing.T, test func(*testing.T, *model)) {
	for _, roundTrip := range []time.Duration{0, 2 * ms, 30 * ms, 200 * ms} {
		for _, interval := range []time.Duration{ms, 20 * ms, 330 * ms, modelDuration} {
			t.Run("rtt="+roundTrip.String()+",interval="+interval.String(), func(t *testing.T) {
				test(t, &model{roundTrip: roundTrip, interval: interval})
			})
		}
	}
}

func TestHealthyClusterHasNoOutageAndIsNotProbed(t *testing.T) {
	forEachModel(t, func(t *testing.T, m *model) {
		if got := m.run(); got != (Outages{}) || m.probes != 0 {
			t.Errorf("the outages are %+v after %d probes, want none of either", got, m.probes)
		}
	})
}

func TestDeadFollowerCausesNoOutage(t *testing.T) {
	forEachModel(t, func(t *testing.T, m *model) {
		m.deadFollower = true
		if got := m.run(); got != (Outages{}) {
			t.Errorf("the outages are %+v, want none", got)
		}
	})
}

func TestOutagesAreMeasuredToWithinARoundTripAndAProbeInterval(t *testing.T) {
	tests := map[string][]failure{
		"short failover": {{at: time.Second, length: 55 * ms}},
		"long failover":  {{at: time.Second, length: 1500 * ms}},
		"no recovery":    {{at: time.Second, length: modelDuration - time.Second}},
		"short pause":    {{at: time.Second, length: 80 * ms, paused: true}},
		"pause and failover": {
			{at: time.Second, length: 700 * ms, paused: true},
			{at: 3 * time.Second, length: 400 * ms},
		},
	}
	for name, failures := range tests {
		var want Outages
		for _, f := range failures {
			want.Longest = max(want.Longest, f.length)
			want.Total += f.length
		}

		t.Run(name, func(t *testing.T) {
			forEachModel(t, func(t *testing.T, m *model) {
				m.failures = failures
				got := m.run()

				margin := m.roundTrip + max(minProbeInterval, want.Longest/probeDivisor)
				if (got.Longest - want.Longest).Abs() > margin {
					t.Errorf("the longest outage is %v, want %v ± %v", got.Longest, want.Longest, margin)
				}

				margin *= time.Duration(len(failures))
				if (got.Total - want.Total).Abs() > margin {
					t.Errorf("the total is %v, want %v ± %v", got.Total, want.Total, margin)
				}
			})
		})
	}
}

func TestOutagesOfAnIdleClusterAreMeasuredExactly(t *testing.T) {
	tests := []struct {
		name     string
		failures []failure
		want     time.Duration
	}{
		{name: "pause", failures: []failure{{at: time.Second, length: 80 * ms, paused: true}}, want: 80 * ms},
		{name: "tolerated pause", failures: []failure{{at: time.Second, length: Tolerance, paused: true}}},
		{name: "failover within Tolerance", failures: []failure{{at: time.Second, length: 20 * ms}}, want: 20 * ms},
		{
			name: "overlapping failures",
			failures: []failure{
				{at: time.Second, length: 100 * ms},
				{at: 1050 * ms, length: 150 * ms, paused: true},
			},
			want: 200 * ms,
		},
	}
	for _, tt := range tests {
		m := model{roundTrip: 10 * ms, interval: modelDuration, failures: tt.failures}
		if got := m.run(); got != (Outages{Longest: tt.want, Total: tt.want}) {
			t.Errorf("%s: the outages are %+v, want %v", tt.name, got, tt.want)
		}
	}
}

func TestAnswerToEarlierProbeDoesNotEndProbingForLaterFault(t *testing.T) {
	m := NewOutageMeter(10*ms, 1)
	m.Disturbed(0)
	m.Probe(0)
	m.Disturbed(5 * ms)
	m.Probe(5 * ms)
	m.Acked(10*ms, 0, 1)

	if got := m.Outages(115 * ms).Longest; got != 100*ms {
		t.Errorf("the outage is %v, want 100ms", got)
	}
}

func TestWriteThatWasLostBeforeAFaultDoesNotLengthenItsOutage(t *testing.T) {
	const length = 100 * ms

	for at := time.Second; at < 1300*ms; at += 7 * ms {
		m := model{roundTrip: 40 * ms, interval: 100 * ms, deadFollower: true}
		m.failures = []failure{{at: at, length: length}}

		limit := length + m.roundTrip + minProbeInterval
		if got := m.run().Longest; got < length || got > limit {
			t.Errorf("the outage at %v lasts %v, want %v to %v", at, got, length, limit)
		}
	}
}

func TestClusterThatStaysSlowIsNotFloodedWithProbes(t *testing.T) {
	const latency, duration = 200 * time.Millisecond, 20 * time.Second
	m := NewOutageMeter(0, 1)

	probes := 0
	for began := time.Duration(0); began < duration; began += latency {
		m.Began(began)
		for now := m.Deadline(); now < began+latency; now = m.Deadline() {
			m.Probe(now)
			probes++
		}
		m.Acked(began+latency, began+latency-1, 1)
	}

	if writes := int(duration / latency); probes > 2*writes {
		t.Errorf("%d writes caused %d probes, want at most twice as many", writes, probes)
	}
}

func TestWriteFromBeforeTheFaultDoesNotSplitItsOutage(t *testing.T) {
	m := NewOutageMeter(0, 1)
	m.Began(time.Second - time.Millisecond)
	m.Disturbed(time.Second)
	m.Probe(time.Second)

	m.Acked(2*time.Second, time.Second-time.Millisecond, 1)
	m.Acked(3*time.Second, time.Second, 2)

	want := Outages{Longest: 2 * time.Second, Total: 2 * time.Second}
	if got := m.Outages(4 * time.Second); got != want {
		t.Errorf("Outages() = %+v, want %+v", got, want)
	}
}

func TestShortOutageThatNeverEndsIsOngoing(t *testing.T) {
	m := model{roundTrip: 2 * ms, interval: 10 * ms, failures: []failure{
		{at: 500 * ms, length: 2 * time.Second},
		{at: modelDuration - 500*ms, length: time.Hour},
	}}
	if got := m.run(); !got.Ongoing {
		t.Errorf("got %+v, want an ongoing outage", got)
	}
}
