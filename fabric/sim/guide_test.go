package sim

import (
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/sweep"
)

const (
	scheduleGuide = "../../docs/operators/time-triggered.md"
	// guideMembers is the number of members that the guide's recipe has slots for.
	guideMembers = 3
	// phaseStep is the distance between the times in the cycle at which frames are sent.
	phaseStep = time.Microsecond
	// maxSlack is how far a bound may exceed the longest delivery. The guide rounds up to a
	// microsecond, and the worst phase may lie between two steps.
	maxSlack = time.Microsecond + phaseStep
	// deliveryLimit is the number of cycles after which a frame counts as never delivered.
	deliveryLimit = 100
)

// A guideCase is one row of the guide's table of worst cases, with the conditions that the guide
// states for it.
type guideCase struct {
	name string

	cycle  time.Duration
	slot   time.Duration
	guard  time.Duration
	window time.Duration

	clockError  time.Duration
	switchDelay time.Duration // excluding the time to store the frame
	frameBytes  int
	wireBytes   int
	megabits    int // the rate of the link, per second
	frames      int
	loss        float64

	bound    time.Duration
	capacity int // in Mbit/s
}

// numbers returns the numbers that pattern matches in page, for each match. In pattern, # stands
// for a number, and all other text stands for itself.
func numbers(t *testing.T, page, pattern string) (all [][]int) {
	t.Helper()
	expr := strings.ReplaceAll(regexp.QuoteMeta(pattern), "#", "([0-9][0-9,]*)")
	for _, match := range regexp.MustCompile(expr).FindAllStringSubmatch(page, -1) {
		var values []int
		for _, text := range match[1:] {
			n, err := strconv.Atoi(strings.ReplaceAll(text, ",", ""))
			if err != nil {
				t.Fatal(err)
			}
			values = append(values, n)
		}
		all = append(all, values)
	}

	if len(all) == 0 {
		t.Fatalf("%s does not contain %q", scheduleGuide, pattern)
	}
	return all
}

// readGuideCases reads the schedule from the guide's recipe, and everything else from its text.
func readGuideCases(t *testing.T) (cases []guideCase) {
	t.Helper()
	text, err := os.ReadFile(scheduleGuide)
	if err != nil {
		t.Fatal(err)
	}
	page := strings.Join(strings.Fields(string(text)), " ")

	entries := numbers(t, page, `CLOCK_TAI \ sched-entry S 00 $((# + SLOT * #)) \ sched-entry S 02 # \ `+
		`sched-entry S 00 $((# - SLOT * #)) \ sched-entry S 01 # \ sched-entry S 00 # `+"```")[0]
	frame := numbers(t, page, "A frame of # bytes takes # bytes on the wire")[0]
	c := guideCase{
		cycle:       time.Duration(entries[0] + entries[2] + entries[3] + entries[5] + entries[6]),
		guard:       time.Duration(entries[0]),
		slot:        time.Duration(entries[1]),
		window:      time.Duration(entries[2]),
		clockError:  time.Duration(numbers(t, page, "every clock is within # µs")[0][0]) * time.Microsecond,
		switchDelay: time.Duration(numbers(t, page, "switch, plus # µs")[0][0]) * time.Microsecond,
		frameBytes:  frame[0],
		wireBytes:   frame[1],
	}

	if entries[4] != entries[1] || c.window != c.slot-2*c.guard {
		t.Fatalf("the recipe's entries %v do not describe equal slots with a guard band at each end", entries)
	}
	cycle := time.Duration(numbers(t, page, "The cycle, # ms")[0][0]) * time.Millisecond
	window := time.Duration(numbers(t, page, "certain: # µs minus")[0][0]) * time.Microsecond
	if cycle != c.cycle || window != c.window {
		t.Fatalf("the text has a window of %v in %v, but the recipe one of %v in %v", window, cycle, c.window, c.cycle)
	}

	for _, row := range numbers(t, page, "| # Mbit/s | # | # | # µs | # Mbit/s |") {
		c.megabits = row[0]
		c.frames = row[1]
		c.bound = time.Duration(row[3]) * time.Microsecond
		c.capacity = row[4]
		c.name = strconv.Itoa(c.frames) + " at " + strconv.Itoa(c.megabits) + " Mbps"
		if row[2] != c.frames*c.frameBytes {
			t.Fatalf("%s: the table has %d queued bytes, want %d", c.name, row[2], c.frames*c.frameBytes)
		}
		cases = append(cases, c)
	}
	return cases
}

// frameTime returns F in the guide's formula.
func (c *guideCase) frameTime() time.Duration {
	return time.Duration(8*c.wireBytes) * time.Microsecond / time.Duration(c.megabits)
}

// formula evaluates the guide's formula, and the capacity in Mbit/s.
func (c *guideCase) formula() (bound time.Duration, capacity int) {
	f := c.frameTime()
	w := c.window - 2*c.clockError
	d := f + c.switchDelay

	k := int(w / f)
	m := (c.frames + k - 1) / k
	r := c.frames - (m-1)*k

	bound = time.Duration(m)*c.cycle - w + time.Duration(r+1)*f + d
	capacity = 8 * k * c.frameBytes / int(c.cycle.Microseconds())
	return bound, capacity
}

// network returns a network with the recipe's schedule, and the probes of its members. The
// simulator has no switch, so the time that a frame spends there is part of the delay.
func (c *guideCase) network(t *testing.T) (*Network, []*probe) {
	t.Helper()
	n, err := New(Config{
		Seed: Seed(t, 1),
		Medium: Medium{
			Name:         "recipe",
			Rate:         c.megabits * 1e6 / 8,
			PayloadBytes: c.frameBytes,
			HeaderBytes:  c.wireBytes - c.frameBytes,
			InOrder:      true,
			Cycle:        c.cycle,
			Slot:         c.slot,
			Guard:        c.guard,
		},
		Faults: Faults{
			Delay:      c.frameTime() + c.switchDelay,
			Loss:       c.loss,
			ClockError: min(c.clockError, c.guard/2),
		},
	})
	if err != nil {
		t.Fatal(err)
	}

	probes := make([]*probe, guideMembers)
	for i := range probes {
		probes[i] = &probe{n: n}
		if _, err := n.Join(fabric.MemberID(i+1), probes[i]); err != nil {
			t.Fatal(err)
		}
	}
	n.Advance(deliveryLimit * c.cycle)
	return n, probes
}

// longestDelivery returns the longest time that the queued frames take. It sends them at every
// phase of the cycle from every member, whose clock stays at one extreme of its error or jumps to
// the other while the frames wait.
func (c *guideCase) longestDelivery(t *testing.T) (longest time.Duration) {
	t.Helper()
	n, probes := c.network(t)
	extremes := []time.Duration{-c.clockError, c.clockError}

	for i := range guideMembers {
		from := fabric.MemberID(i + 1)
		to := from%guideMembers + 1
		receiver := probes[to-1]
		batch := make([]fabric.Outgoing, c.frames)
		body := make([]byte, c.frameBytes-frameOverhead)
		for j := range batch {
			batch[j] = fabric.Outgoing{To: []fabric.MemberID{to}, Body: body}
		}

		for phase := time.Duration(0); phase < c.cycle; phase += phaseStep {
			for _, first := range extremes {
				for _, second := range extremes {
					// The acknowledgments of the previous batch take one more cycle.
					n.SetClock(from, first, 0)
					n.Advance(2*c.cycle - n.Now()%c.cycle + phase)

					n.After(c.slot, func() { n.SetClock(from, second, 0) })
					longest = max(longest, c.deliver(t, n.Port(from), batch, receiver))
				}
			}
		}
	}
	return longest
}

// deliver sends batch, and returns the time until its last frame arrives.
func (c *guideCase) deliver(t *testing.T, port *Port, batch []fabric.Outgoing, receiver *probe) time.Duration {
	n := receiver.n
	begin := n.Now()
	receiver.arrived = receiver.arrived[:0]
	if err := port.Send(batch); err != nil {
		t.Fatal(err)
	}

	for len(receiver.arrived) < len(batch) {
		if n.Now()-begin > deliveryLimit*c.cycle {
			t.Fatalf("only %d of %d frames arrived", len(receiver.arrived), len(batch))
		}
		n.Advance(c.cycle)
	}
	return receiver.arrived[len(batch)-1] - begin
}

func TestGuideTableFollowsFromItsFormula(t *testing.T) {
	for _, c := range readGuideCases(t) {
		bound, capacity := c.formula()
		bound = (bound + time.Microsecond - 1).Truncate(time.Microsecond)
		if bound != c.bound || capacity != c.capacity {
			t.Errorf("%s: the table has %v and %d Mbit/s, want %v and %d Mbit/s",
				c.name, c.bound, c.capacity, bound, capacity)
		}
	}
}

func TestGuideBoundsOnDeliveryTimeHoldAndAreTight(t *testing.T) {
	cases := readGuideCases(t)
	for _, c := range sweep.Size(cases[:len(cases)-1], cases) { // The last case has the most frames.
		t.Run(c.name, func(t *testing.T) {
			longest := c.longestDelivery(t)
			t.Logf("the longest delivery took %v, and the bound is %v", longest, c.bound)
			if longest > c.bound || longest < c.bound-maxSlack {
				t.Errorf("want a longest delivery from %v to %v", c.bound-maxSlack, c.bound)
			}
		})
	}
}

// This is the negative control: the bound must fail if any of its conditions does not hold.
func TestGuideBoundIsExceededWithoutItsConditions(t *testing.T) {
	for name, violate := range map[string]func(*guideCase){
		"twice the clock error": func(c *guideCase) { c.clockError *= 2 },
		"one more frame":        func(c *guideCase) { c.frames++ },
		"loss":                  func(c *guideCase) { c.loss = 0.001 },
	} {
		t.Run(name, func(t *testing.T) {
			c := readGuideCases(t)[0]
			violate(&c)

			longest := c.longestDelivery(t)
			t.Logf("the longest delivery took %v, and the bound is %v", longest, c.bound)
			if longest <= c.bound {
				t.Error("want a delivery that exceeds the bound")
			}
		})
	}
}
