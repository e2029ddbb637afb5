package schedule

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/election"
)

const usualClockError = 5 * time.Microsecond

func mustNew(t *testing.T, members int, rate Rate) Schedule {
	t.Helper()
	s, err := New(Config{Members: members, Rate: rate, ClockError: usualClockError})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// An interval is the part of a cycle that one entry of a tc command covers.
type interval struct {
	gates      string
	start, end time.Duration
}

var entryPattern = regexp.MustCompile(`sched-entry S (\d\d) (-?\d+)`)

func intervalsOf(t *testing.T, command string) (all []interval) {
	t.Helper()
	var elapsed time.Duration
	for _, entry := range entryPattern.FindAllStringSubmatch(command, -1) {
		length, err := time.ParseDuration(entry[2] + "ns")
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, interval{gates: entry[1], start: elapsed, end: elapsed + length})
		elapsed += length
	}
	return all
}

func TestEveryAcceptedScheduleKeepsSendersApartAndMeetsTheTimers(t *testing.T) {
	rates := []Rate{Mbit, 10 * Mbit, 20 * Mbit, 100 * Mbit, Gbit, 25 * Gbit}
	clockErrors := []time.Duration{1, time.Microsecond, 5 * time.Microsecond, 100 * time.Microsecond, maxClockError}

	accepted := 0
	for members := minMembers; members <= election.MaxMembers; members++ {
		for _, rate := range rates {
			for _, clockError := range clockErrors {
				s, err := New(Config{Members: members, Rate: rate, ClockError: clockError})
				if errors.Is(err, ErrTooSlow) {
					continue
				}
				if err != nil {
					t.Fatal(err)
				}

				accepted++
				checkCommands(t, s)
				checkOffloadedCommands(t, s)
				checkLargestValue(t, s)
			}
		}
	}
	if accepted == 0 {
		t.Error("no schedule was accepted")
	}
}

// checkCommands checks that Linux would accept the commands, and that no two windows overlap on clocks
// that err in opposite directions.
func checkCommands(t *testing.T, s Schedule) {
	t.Helper()
	var previousEnd time.Duration
	for member := range s.Members {
		intervals := intervalsOf(t, s.GateCommand(member))
		for _, i := range intervals {
			if i.end-i.start < s.Rate.timeFor(minFrameBytes) {
				t.Fatalf("%+v: member %d has the interval %+v, which is shorter than a frame", s, member, i)
			}
		}

		raft := intervals[1]
		other := intervals[3]
		cycle := intervals[4].end
		otherLeftSwitch := other.end + s.Rate.FrameTime() + s.Transit()
		switch {
		case raft.gates != "02" || other.gates != "01":
			t.Fatalf("%+v: member %d opens the gates %s and %s, want 02 and 01", s, member, raft.gates, other.gates)
		case cycle != s.Cycle || cycle > MaxCycle:
			t.Fatalf("%+v: member %d has a cycle of %v", s, member, cycle)
		case raft.start-previousEnd < 2*s.ClockError || other.start-raft.end < 2*s.ClockError:
			t.Fatalf("%+v: the window %+v of member %d is too close to its neighbors", s, raft, member)
		case otherLeftSwitch > cycle:
			t.Fatalf("%+v: other traffic leaves the switch at %v, after the end of the cycle", s, otherLeftSwitch)
		}
		previousEnd = raft.end
	}
}

// checkOffloadedCommands checks that a card gets the same gates as the kernel, in entries that it can store. The limits
// are those of tc_taprio_configure in stmmac_tc.c of Linux 6.12.
func checkOffloadedCommands(t *testing.T, s Schedule) {
	t.Helper()
	const maxEntries, maxInterval = 63, 1<<20 - 1
	offloaded := s
	offloaded.Offload = true

	for member := range s.Members {
		entries := intervalsOf(t, offloaded.GateCommand(member))
		var merged []interval
		for _, i := range entries {
			if length := i.end - i.start; length > maxInterval || length < s.Rate.timeFor(minFrameBytes) {
				t.Fatalf("%+v: member %d has the interval %+v, which is too long or too short", s, member, i)
			}
			if last := len(merged) - 1; last >= 0 && merged[last].gates == i.gates {
				merged[last].end = i.end
			} else {
				merged = append(merged, i)
			}
		}

		if want := intervalsOf(t, s.GateCommand(member)); len(entries) > maxEntries || !slices.Equal(merged, want) {
			t.Fatalf("%+v: member %d has the entries %+v, want at most %d that add up to %+v", s, member, entries, maxEntries, want)
		}
	}
}

func TestPTPWaitsLongerThanRaftsQueueTakes(t *testing.T) {
	if ptpTimeout <= MaxLoadedDelivery {
		t.Errorf("ptp4l waits %v, but its frame may be queued for %v", ptpTimeout, MaxLoadedDelivery)
	}
}

func checkLargestValue(t *testing.T, s Schedule) {
	t.Helper()
	value := s.LargestValue()
	if value < valueUnit || value > etcdMaxRequestBytes {
		t.Fatalf("%+v: the largest value has %d bytes, want %d to %d", s, value, valueUnit, etcdMaxRequestBytes)
	}

	frames := s.Members * ceilDiv(value, payloadBytes)
	if took := s.Delivery(frames); took > MaxValueTime {
		t.Fatalf("%+v: the largest value takes %v, want at most %v", s, took, MaxValueTime)
	}
}

func TestNetworkThatIsTooSlowIsRefusedWithCauseAndRemedy(t *testing.T) {
	for _, c := range []struct {
		cfg           Config
		cause, remedy string
	}{
		{
			cfg:    Config{Members: 3, Rate: 10 * Mbit, ClockError: usualClockError},
			cause:  "1.234ms for one frame",
			remedy: "use a faster link",
		},
		{
			cfg:    Config{Members: 3, Rate: Gbit, ClockError: time.Millisecond},
			cause:  "6ms for the clock error",
			remedy: "PTP",
		},
		{
			cfg:    Config{Members: 2, Rate: 12 * Mbit, ClockError: usualClockError},
			cause:  "no room for a frame of other traffic",
			remedy: "use a faster link",
		},
		{
			cfg:    Config{Members: 9, Rate: 100 * Mbit, ClockError: usualClockError},
			cause:  "to 8 followers",
			remedy: "fewer members",
		},
	} {
		_, err := New(c.cfg)
		if !errors.Is(err, ErrTooSlow) {
			t.Errorf("New(%+v) returned the error %v, want ErrTooSlow", c.cfg, err)
			continue
		}
		if !strings.Contains(err.Error(), c.cause) || !strings.Contains(err.Error(), c.remedy) {
			t.Errorf("New(%+v) returned the error %q, want it to contain %q and %q", c.cfg, err, c.cause, c.remedy)
		}
	}
}

func TestErrorListsEveryInvalidField(t *testing.T) {
	_, err := New(Config{Members: 1, ClockError: -1, Device: "eth0; reboot", VLAN: maxVLAN + 1, Priority: 7})
	for _, field := range []string{"members", "rate", "clock error", "device", "VLAN", "priority"} {
		if err == nil || !strings.Contains(err.Error(), field) {
			t.Errorf("the error %q does not mention the %s", err, field)
		}
	}
}

func TestParseRateAcceptsOnlyBitsPerSecond(t *testing.T) {
	for text, want := range map[string]Rate{"100mbit": 100 * Mbit, "2.5Gbit": 2500 * Mbit, "10 Gbit/s": 10 * Gbit} {
		if got, err := ParseRate(text); got != want || err != nil {
			t.Errorf("ParseRate(%q) = %v, %v, want %v", text, got, err, want)
		}
	}

	// For tc, "mbps" means megabytes per second.
	for _, text := range []string{"", "100", "100mbps", "gbit", "0Mbit", "-1Gbit", "NaNGbit", "1e30Gbit"} {
		if got, err := ParseRate(text); err == nil {
			t.Errorf("ParseRate(%q) = %v, want an error", text, got)
		}
	}
}
