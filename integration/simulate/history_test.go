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

func historyOf(t *testing.T, steps []step) *clients {
	c, _, _ := idleCluster(t)
	cs := c.clients
	for i, s := range steps {
		call := &call{cs: cs, number: s.value, key: s.key, put: s.put, client: i, begun: s.begin, end: s.end, got: s.value}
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
		{"empty", nil, true},
		{"put, then get", []step{{1, 2, true, 7, 0}, {3, 4, false, 7, 0}}, true},
		{"stale get", []step{{1, 2, true, 7, 0}, {3, 4, false, 0, 0}}, false},
		{"concurrent get returns old value", []step{{1, 4, true, 7, 0}, {2, 3, false, 0, 0}}, true},
		{"concurrent get returns new value", []step{{1, 4, true, 7, 0}, {2, 3, false, 7, 0}}, true},
		{"new value, then old value", []step{{1, 6, true, 7, 0}, {2, 3, false, 7, 0}, {4, 5, false, 0, 0}}, false},
		{"another register", []step{{1, 2, true, 7, 0}, {3, 4, false, 0, 1}}, true},
		{"value that was never written", []step{{1, 2, false, 9, 0}}, false},
		{"timed-out put is read", []step{{1, 0, true, 7, 0}, {8, 9, false, 7, 0}}, true},
		{"timed-out put is read and then disappears", []step{{1, 0, true, 7, 0}, {8, 9, false, 7, 0}, {10, 11, false, 0, 0}}, false},
		{"timed-out put is never read", []step{{1, 0, true, 7, 0}, {8, 9, false, 0, 0}}, true},
		{"timed-out put is read before it began", []step{{2, 3, false, 7, 0}, {5, 0, true, 7, 0}}, false},
		{"timed-out get", []step{{1, 2, true, 7, 0}, {3, 0, false, 99, 0}}, true},
		{"overwritten value reappears", []step{{1, 2, true, 7, 0}, {3, 4, true, 8, 0}, {5, 6, false, 7, 0}}, false},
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
		steps = append(steps, step{1 + i, 0, true, uint64(1000 + i), 0})
	}
	steps = append(steps, step{500, 501, false, 1200, 0}, step{502, 503, true, 5, 0}, step{504, 505, false, 5, 0})
	cs := historyOf(t, steps)
	if n := len(cs.history()); n != 4 {
		t.Errorf("history has %d calls, want the 3 completed calls and the put that was read", n)
	}
	if cs.linearizable(); len(cs.c.report.Failures) > 0 {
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
		cmd, err := decodeCommand((&command{100 + i, uint8(i % keys)}).encode(64))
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
	for _, bad := range [][]byte{nil, make([]byte, 8), {0, 0, 0, 0, 0, 0, 0, 0, keys}} {
		if _, err := decodeCommand(bad); err == nil {
			t.Errorf("decodeCommand(%v) succeeded, want an error", bad)
		}
	}
}
