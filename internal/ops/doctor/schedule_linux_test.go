package doctor

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

// The files in testdata hold the output of iproute2 6.1 on Linux 6.1, in the virtual machine of
// integration/rig/vm. In tc.json and ip.json, the host has run the commands that raftdv schedule prints
// for the second of three members. tc-none.json is from before that. For tc-pending.json, the tc command
// was repeated with a base time in the future.

// A recordedHost replays what tc, ip and the kernel report about a host.
type recordedHost struct {
	t *testing.T

	// outputs holds the output of each program that is installed.
	outputs  map[string]string
	speed    string
	clock    unix.Timex
	clockErr error
	opts     Options

	cardOffset time.Duration
	cardErr    error
}

// correctHost returns a host that passes all probes of a time-triggered network.
func correctHost(t *testing.T) *recordedHost {
	h := &recordedHost{t: t, outputs: map[string]string{}, speed: "100\n", clock: unix.Timex{Tai: 37}}
	h.load("tc", "tc.json")
	h.load("ip", "ip.json")
	return h
}

func (h *recordedHost) load(program, file string) {
	text, err := os.ReadFile("testdata/" + file)
	if err != nil {
		h.t.Fatal(err)
	}
	h.outputs[program] = string(text)
}

// edit replaces the first occurrence of a text in a program's output.
func (h *recordedHost) edit(program, from, to string) {
	if !strings.Contains(h.outputs[program], from) {
		h.t.Fatalf("the output of %s does not contain %s", program, from)
	}
	h.outputs[program] = strings.Replace(h.outputs[program], from, to, 1)
}

func (h *recordedHost) report() (r Report) {
	m := &machine{
		files:     fstest.MapFS{"sys/class/net/eth0/speed": {Data: []byte(h.speed)}},
		clock:     func() (unix.Timex, error) { return h.clock, h.clockErr },
		cardClock: func(string) (time.Duration, error) { return h.cardOffset, h.cardErr },
		command: func(_ context.Context, program string, _ ...string) ([]byte, error) {
			output, ok := h.outputs[program]
			if !ok {
				return nil, errors.New(program + " was not found")
			}
			return []byte(output), nil
		},
	}

	// No probe can time out in virtual time.
	synctest.Test(h.t, func(t *testing.T) { r = m.checkSchedule(t.Context(), h.opts) })
	return r
}

type hostChange = func(*recordedHost)

func editing(program, from, to string) hostChange {
	return func(h *recordedHost) { h.edit(program, from, to) }
}

// offloading moves the gates into a card, and sets the result of reading its clock.
func offloading(offset time.Duration, err error) hostChange {
	return func(h *recordedHost) {
		h.edit("tc", `"clockid":"TAI"`, `"clockid":"invalid","flags":"0x2"`)
		h.cardOffset = offset
		h.cardErr = err
	}
}

func TestCorrectSchedulePassesEveryProbe(t *testing.T) {
	const unrelated = `[{"kind":"taprio","dev":"eth9","options":{"map":[0],"clockid":"REALTIME"}},` +
		`{"kind":"htb","dev":"eth8","options":{"flags":["other type"]}},`

	for name, change := range map[string]hostChange{
		"as recorded":                    func(*recordedHost) {},
		"unknown rate":                   func(h *recordedHost) { h.speed = "-1\n" },
		"gates in the card":              offloading(maxCardOffset, nil),
		"unused clock in the card":       func(h *recordedHost) { h.cardOffset = time.Hour },
		"other devices with other rules": editing("tc", "[", unrelated),
	} {
		t.Run(name, func(t *testing.T) {
			h := correctHost(t)
			change(h)

			r := h.report()
			if len(r.Verdicts) != 1 || r.Verdicts[0].State != Works || len(r.Findings) != len(timeTriggered.required) {
				t.Errorf("got the report %+v, want all probes to pass", r)
			}
		})
	}
}

func TestReportedWindowIncludesTheBaseTime(t *testing.T) {
	h := correctHost(t)
	h.edit("tc", `"base_time":0`, `"base_time":4000000`)

	const want = "eth0: from 1.51ms to 1.99ms of every 3ms"
	findings := h.report().Findings
	if !slices.ContainsFunc(findings, func(f Finding) bool { return f.Detail == want }) {
		t.Errorf("got the findings %+v, want one with the detail %q", findings, want)
	}
}

func TestHostWithoutScheduleGetsNoFindings(t *testing.T) {
	for name, change := range map[string]hostChange{
		"no taprio":      func(h *recordedHost) { h.load("tc", "tc-none.json") },
		"no tc":          func(h *recordedHost) { delete(h.outputs, "tc") },
		"invalid output": func(h *recordedHost) { h.outputs["tc"] = `[{"kind":"cbq",rate 10Mbit}]` },
	} {
		t.Run(name, func(t *testing.T) {
			h := correctHost(t)
			change(h)
			if r := h.report(); len(r.Verdicts)+len(r.Findings) > 0 {
				t.Errorf("got the report %+v, want an empty one", r)
			}

			h.opts.RequireSchedule = true
			r := h.report()
			if failing, _ := r.Failing([]string{TimeTriggered}); len(failing) == 0 {
				t.Errorf("with a required schedule, got the report %+v, want a failure", r)
			}
		})
	}
}

// A hostFault is a change that must make one probe give an answer other than Yes, with a certain detail.
type hostFault struct {
	probe  string
	detail string
	change hostChange
}

func TestEachFaultOfAScheduleFailsOnlyItsProbe(t *testing.T) {
	checkFaults(t, No, []hostFault{
		{scheduleProbe, "waiting for its base time", func(h *recordedHost) { h.load("tc", "tc-pending.json") }},
		{priorityClass, "priority 0 is in traffic class 0 too", editing("tc", "[0,0,0,1,0", "[0,0,0,0,1")},
		{priorityClass, "priority 4 is in traffic class 1 too", editing("tc", "[0,0,0,1,0", "[0,0,0,1,1")},
		{priorityClass, "share a queue", editing("tc", `"offset":1`, `"offset":0`)},
		{priorityClass, "no traffic class", editing("tc", "[0,0,0,1,0", "[0,0,0,2,0")},
		{gateWindow, "cycle of 6ms", editing("tc", `"cycle_time":3000000`, `"cycle_time":6000000`)},
		{gateWindow, "together with raft's", editing("tc", `"0x2"`, `"0x3"`)},
		{gateWindow, "raft's window of 0s", editing("tc", `"0x2"`, `"0"`)},
		{gateWindow, "raft's window of 480µs", func(h *recordedHost) { h.speed = "10\n" }},
		{gateWindow, "window of 0s for clients", editing("tc", `"cycle_time":3000000`, `"cycle_time":1500000`)},
		{vlanPriority, "no VLAN device", func(h *recordedHost) { h.outputs["ip"] = "[]" }},
		{vlanPriority, "no VLAN device", editing("ip", `"from":3`, `"from":4`)},
		{vlanPriority, "no VLAN device", editing("ip", `"link":"eth0"`, `"link":"eth1"`)},
		{vlanPriority, "to priority 0 too", editing("ip", `{"from":3`, `{"from":0,"to":3},{"from":3`)},
		{taiClock, "CLOCK_REALTIME", editing("tc", `"TAI"`, `"REALTIME"`)},
		{taiClock, "not synchronized", func(h *recordedHost) { h.clock.Status = unix.STA_UNSYNC }},
		{taiClock, "is not set", func(h *recordedHost) { h.clock.Tai = 0 }},
		{taiClock, "card's clock is 37s from", offloading(-37*time.Second, nil)},
		{taiClock, "card's clock is 1ms from", offloading(time.Millisecond, nil)},
	})
}

func TestUnreadableScheduleIsUnknown(t *testing.T) {
	checkFaults(t, Unknown, []hostFault{
		{scheduleProbe, "parse the output of tc", editing("tc", "[", "")},
		{vlanPriority, "ip was not found", func(h *recordedHost) { delete(h.outputs, "ip") }},
		{taiClock, errUnexpected.Error(), func(h *recordedHost) { h.clockErr = errUnexpected }},
		{taiClock, "eth0 was not checked", offloading(0, os.ErrPermission)},
	})
}

func checkFaults(t *testing.T, want Answer, faults []hostFault) {
	for _, fault := range faults {
		t.Run(fault.probe+": "+fault.detail, func(t *testing.T) {
			h := correctHost(t)
			fault.change(h)

			failed := slices.DeleteFunc(h.report().Findings, func(f Finding) bool { return f.Answer == Yes })
			if len(failed) != 1 || failed[0].Name != fault.probe {
				t.Fatalf("the findings %+v did not pass, want only that of %s", failed, fault.probe)
			}
			if f := failed[0]; f.Answer != want || !strings.Contains(f.Detail, fault.detail) || f.Remedy == "" {
				t.Errorf("got the finding %+v, want the answer %s, the detail %q and a remedy", f, want, fault.detail)
			}
		})
	}
}

func TestScheduleForAnotherPriorityFails(t *testing.T) {
	h := correctHost(t)
	h.opts.Priority = 5

	want := []string{priorityClass, vlanPriority}
	if got := h.report().Verdicts[0].Missing; !slices.Equal(got, want) {
		t.Errorf("the missing probes are %v, want %v", got, want)
	}
}
