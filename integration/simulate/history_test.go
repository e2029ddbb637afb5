package simulate

import (
	"testing"
)

// A step is one operation of a test history. An end of zero means that the outcome is unknown.
type step struct {
	begin, end int64
	put        bool
	value      uint64 // value written or read
	key        uint8
}

// putStep and getStep return operations on the first register.
func putStep(begin, end int64, value uint64) step {
	return step{begin: begin, end: end, put: true, value: value}
}

func getStep(begin, end int64, value uint64) step {
	return step{begin: begin, end: end, value: value}
}

func historyOf(t *testing.T, steps []step) *clients {
	c, _, _ := idleCluster(t)
	cs := c.clients
	for i, s := range steps {
		call := &call{
			cs:     cs,
			number: s.value,
			key:    s.key,
			put:    s.put,
			client: i,
			begun:  s.begin,
			end:    s.end,
			got:    s.value,
		}
		if s.put {
			call.got = 0
		}
		cs.calls = append(cs.calls, call)
	}
	return cs
}

func TestLinearizabilityCheckClassifiesHistories(t *testing.T) {
	for _, c := range []struct {
		name  string
		steps []step
		good  bool
	}{
		{name: "empty", steps: nil, good: true},
		{name: "put, then get", steps: []step{putStep(1, 2, 7), getStep(3, 4, 7)}, good: true},
		{name: "stale get", steps: []step{putStep(1, 2, 7), getStep(3, 4, 0)}, good: false},
		{name: "concurrent get returns old value", steps: []step{putStep(1, 4, 7), getStep(2, 3, 0)}, good: true},
		{name: "concurrent get returns new value", steps: []step{putStep(1, 4, 7), getStep(2, 3, 7)}, good: true},
		{
			name:  "new value, then old value",
			steps: []step{putStep(1, 6, 7), getStep(2, 3, 7), getStep(4, 5, 0)},
			good:  false,
		},
		{
			name:  "another register",
			steps: []step{putStep(1, 2, 7), {begin: 3, end: 4, put: false, value: 0, key: 1}},
			good:  true,
		},
		{name: "value that was never written", steps: []step{getStep(1, 2, 9)}, good: false},
		{name: "timed-out put is read", steps: []step{putStep(1, 0, 7), getStep(8, 9, 7)}, good: true},
		{
			name:  "timed-out put is read and then disappears",
			steps: []step{putStep(1, 0, 7), getStep(8, 9, 7), getStep(10, 11, 0)},
			good:  false,
		},
		{name: "timed-out put is never read", steps: []step{putStep(1, 0, 7), getStep(8, 9, 0)}, good: true},
		{
			name:  "timed-out put is read before it began",
			steps: []step{getStep(2, 3, 7), putStep(5, 0, 7)},
			good:  false,
		},
		{name: "timed-out get", steps: []step{putStep(1, 2, 7), getStep(3, 0, 99)}, good: true},
		{
			name:  "overwritten value reappears",
			steps: []step{putStep(1, 2, 7), putStep(3, 4, 8), getStep(5, 6, 7)},
			good:  false,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			cs := historyOf(t, c.steps)
			cs.linearizable()
			if good := len(cs.c.report.Failures) == 0; good != c.good {
				t.Errorf("linearizable: %v, want %v", good, c.good)
			}
		})
	}
}

// The history must omit irrelevant operations, so that the check stays fast with hundreds of
// timed-out puts.
func TestLinearizabilityHistoryOmitsUnobservedTimedOutCalls(t *testing.T) {
	var steps []step
	for i := range int64(400) {
		steps = append(steps, putStep(1+i, 0, uint64(1000+i)))
	}
	steps = append(steps, getStep(500, 501, 1200), putStep(502, 503, 5), getStep(504, 505, 5))

	cs := historyOf(t, steps)
	if n := len(cs.history()); n != 4 {
		t.Errorf("history has %d calls, want the 3 completed calls and the put that was read", n)
	}
	cs.linearizable()
	if len(cs.c.report.Failures) > 0 {
		t.Error(cs.c.report.Failures)
	}
}

// A response after the timeout, or a second response, must be ignored.
func TestCallCompletesOnlyOnce(t *testing.T) {
	c, _, _ := idleCluster(t)
	call := &call{cs: c.clients, put: true, number: 3}
	call.over = true
	call.done(0)
	if call.end != 0 || c.report.Acked != 0 {
		t.Errorf("%+v, %d acknowledged", call, c.report.Acked)
	}

	call.over = false
	call.done(0)
	end := call.end
	call.done(0)
	if end == 0 || call.end != end || c.report.Acked != 1 {
		t.Errorf("%+v, %d acknowledged", call, c.report.Acked)
	}
}

func TestStateMachineEncodingRoundTrips(t *testing.T) {
	var a, b state
	if a.digest() != b.digest() || a.digest() == 0 {
		t.Error("equal states have different digests, or a digest is zero")
	}

	for i := range uint64(20) {
		cmd, err := decodeCommand((&command{number: 100 + i, key: uint8(i % keys)}).encode(64))
		if err != nil || cmd.number != 100+i {
			t.Fatal(cmd, err)
		}
		a.apply(cmd)
	}
	if a.digest() == b.digest() {
		t.Error("different states have equal digests")
	}

	if err := b.decode(a.encode()); err != nil || a != b {
		t.Errorf("%v: %v, want %v", err, b, a)
	}
	if b.decode([]byte{1}) == nil {
		t.Error("decode accepted a truncated snapshot")
	}
	for _, bad := range [][]byte{nil, make([]byte, 8), {0, 0, 0, 0, 0, 0, 0, 0, noKey + 1}} {
		if _, err := decodeCommand(bad); err == nil {
			t.Errorf("decodeCommand(%v) succeeded, want an error", bad)
		}
	}
}
