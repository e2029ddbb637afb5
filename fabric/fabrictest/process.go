package fabrictest

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Opener opens a member's port. place is what all members of a test are told. connect begins a session with a peer: [Writer] or [Reader].
type Opener func(place string, self fabric.MemberID, incarnation uint64, h fabric.Handler) (p fabric.Port, connect func(peer fabric.MemberID, incarnation uint64) error, err error)

// The members of tests with two processes.
const (
	Writer = fabric.MemberID(1)
	Reader = fabric.MemberID(2)
)

// The test binary, started with writerEnv (place and incarnation), is a writer that waits to be killed.
const writerEnv = "FABRICTEST_WRITER"

// RunWriterProcess is called first in TestMain. It does not return in a process that [Killed] or [Stopped] has started.
func RunWriterProcess(open Opener) {
	if text := os.Getenv(writerEnv); text != "" {
		incarnation, place, _ := strings.Cut(text, "|")
		fmt.Fprintln(os.Stderr, "writer:", flood(open, place, incarnation))
		os.Exit(1)
	}
}

// writer is its process.
type writer struct {
	*exec.Cmd
	stderr bytes.Buffer
}

func startWriter(t *testing.T, place string, incarnation uint64) *writer {
	t.Helper()
	w := &writer{Cmd: exec.Command(os.Args[0])}
	w.Env, w.Stderr = append(os.Environ(), fmt.Sprintf("%s=%d|%s", writerEnv, incarnation, place)), &w.stderr
	if err := w.Start(); err != nil {
		t.Fatal(err)
	}
	return w
}

// kill checks that this ended the writer.
func (w *writer) kill(t *testing.T) {
	t.Helper()
	_ = w.Process.Kill()
	var exit *exec.ExitError
	if err := w.Wait(); !errors.As(err, &exit) || exit.ExitCode() != -1 {
		t.Errorf("the writer ended before it was killed: %v: %s", err, &w.stderr)
	}
}

// writerBody is the content that a writer gives a frame or a row: it fits no other number.
func writerBody(dst []byte, n uint64, size int) []byte {
	for start := len(dst); len(dst) < start+8+size; {
		dst = binary.LittleEndian.AppendUint64(dst, n)
	}
	return dst
}

// writerSize of the n-th frame of a lane: from none to several slots.
func writerSize(n uint64) int {
	switch n % 4 {
	case 0:
		return int(n * 7919 % 30000)
	case 1:
		return 0
	}
	return int(n * 31 % 2000)
}

// flood is a member that sends frames and rows as fast as it can.
func flood(open Opener, place, incarnation string) error {
	inc, err := strconv.ParseUint(incarnation, 10, 16)
	if err != nil {
		return err
	}
	h := &waker{woken: make(chan struct{}, 1)}
	p, connect, err := open(place, Writer, inc, h)
	if err != nil {
		return err
	}
	if err := connect(Reader, 1); err != nil {
		return err
	}
	next, version := [fabric.Lanes]uint64{1, 1, 1}, uint64(1)
	var body []byte
	for lane := fabric.Lane(0); ; lane = (lane + 1) % fabric.Lanes {
		n := next[lane]
		stream := n<<16 | inc
		body = writerBody(body[:0], stream, writerSize(n))
		err := p.Send([]fabric.Outgoing{{To: one(Reader), Lane: lane, Stream: stream, Body: body, Ticket: n}})
		switch {
		case err == nil:
			next[lane]++
		case errors.Is(err, fabric.ErrNoCredit), errors.Is(err, fabric.ErrLinkDown):
			<-h.woken
		default:
			return err
		}
		if n%8 == 0 {
			if err := p.Publish(writerRow(Writer, inc, version), one(Reader)); err != nil {
				return err
			}
			version++
		}
	}
}

func writerRow(owner fabric.MemberID, incarnation, version uint64) fabric.Row {
	value := writerBody(nil, version, int(version%900))
	return fabric.Row{Owner: owner, Incarnation: incarnation, Version: version,
		Sections: fabric.AppendSection(nil, fabric.Section{ID: fabric.SectionRaft, Version: 1, Value: value})}
}

// waker is a handler that wants to know only when to send.
type waker struct{ woken chan struct{} }

func (h *waker) Deliver(fabric.MemberID, []fabric.Frame) {}
func (h *waker) Gap(fabric.MemberID, fabric.Gap)         {}
func (h *waker) Row(fabric.MemberID, fabric.Row)         {}
func (h *waker) Resolve([]fabric.Resolution)             { h.wake() }
func (h *waker) Link(fabric.MemberID, fabric.LinkState)  { h.wake() }
func (h *waker) wake() {
	select {
	case h.woken <- struct{}{}:
	default:
	}
}

// reader is the handler of the other member. It checks all that it is told.
type reader struct {
	waker
	mu          sync.Mutex // guards the fields below
	up          bool
	links       int  // that have begun
	reconnected bool // the present one is not the first of its incarnation: a network may fail
	downReason  error
	failed      []error // why those ended that began again
	inc         uint64
	next        [fabric.Lanes]uint64
	count       uint64 // frames of this incarnation
	version     uint64
	acked       int
	want        []byte
	failures    []string
}

func (c *reader) fail(format string, args ...any) {
	if len(c.failures) < 10 {
		c.failures = append(c.failures, fmt.Sprintf(format, args...))
	}
}

func (c *reader) Deliver(_ fabric.MemberID, frames []fabric.Frame) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range frames {
		f := &frames[i]
		if !c.up {
			c.fail("frame %d while the link is down", f.Link)
		}
		if f.Link != c.next[f.Lane] || f.Stream != f.Link<<16|c.inc {
			c.fail("incarnation %d, %v lane: frame %d, stream %#x; expected %d", c.inc, f.Lane, f.Link, f.Stream, c.next[f.Lane])
		}
		c.next[f.Lane] = f.Link + 1
		c.want = writerBody(c.want[:0], f.Stream, writerSize(f.Link))
		if !bytes.Equal(f.Body, c.want) {
			c.fail("incarnation %d, %v lane: frame %d is corrupt (%d bytes of %d)", c.inc, f.Lane, f.Link, len(f.Body), len(c.want))
		}
		c.count++
	}
	c.wake()
}

func (c *reader) Gap(_ fabric.MemberID, g fabric.Gap) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.reconnected || g.First != c.next[g.Lane] {
		c.fail("gap %+v, expected frame %d; the link has begun again: %v", g, c.next[g.Lane], c.reconnected)
	}
	c.next[g.Lane] += g.Count
}

func (c *reader) Row(_ fabric.MemberID, row fabric.Row) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if row.Incarnation != c.inc || row.Version <= c.version {
		c.fail("row %d.%d after %d.%d", row.Incarnation, row.Version, c.inc, c.version)
	}
	c.version = row.Version
	if !bytes.Equal(row.Sections, writerRow(Writer, row.Incarnation, row.Version).Sections) {
		c.fail("row %d.%d is corrupt", row.Incarnation, row.Version)
	}
}

func (c *reader) Resolve(settled []fabric.Resolution) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range settled {
		if r.Err == nil {
			c.acked++
		}
	}
	c.wake()
}

func (c *reader) Link(_ fabric.MemberID, s fabric.LinkState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.up = s.Up; c.up {
		c.links++
		if c.reconnected = s.Incarnation == c.inc; !c.reconnected {
			c.inc, c.count, c.version = s.Incarnation, 0, 0
			c.next = [fabric.Lanes]uint64{1, 1, 1}
		} else {
			c.failed = append(c.failed, c.downReason)
		}
	}
	c.downReason = s.Err
	c.wake()
}

// await waits until cond holds, or fails the test.
func (c *reader) await(t *testing.T, what string, cond func() bool) {
	t.Helper()
	deadline := time.NewTimer(30 * time.Second)
	defer deadline.Stop()
	for {
		c.mu.Lock()
		ok, failures := cond(), c.failures
		c.mu.Unlock()
		if len(failures) > 0 {
			t.Fatal(strings.Join(failures, "; "))
		}
		if ok {
			return
		}
		select {
		case <-c.woken:
		case <-deadline.C:
			t.Fatalf("the reader is stuck: %s", what)
		}
	}
}

// openReader also returns a function that starts a writer, and waits for so many of its frames.
func openReader(t *testing.T, open Opener, place string) (*reader, fabric.Port, func(incarnation, frames uint64) *writer) {
	c := &reader{waker: waker{make(chan struct{}, 1)}}
	p, connect, err := open(place, Reader, 1, c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return c, p, func(incarnation, frames uint64) *writer {
		if err := connect(Writer, incarnation); err != nil {
			t.Fatal(err)
		}
		w := startWriter(t, place, incarnation)
		t.Cleanup(func() { _ = w.Process.Kill() })
		c.await(t, "no frames arrive", func() bool { return c.inc == incarnation && c.count >= frames })
		return w
	}
}

// RunKilledWriter kills processes that write to a port, at random moments, and checks all that the port hears of them.
func RunKilledWriter(t *testing.T, open Opener, place string, kills int, most time.Duration, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 3))
	c, p, start := openReader(t, open, place)
	n, frames, slowest := 0, uint64(0), time.Duration(0)
	for begin := time.Now(); n < kills && time.Since(begin) < most && !t.Failed(); n++ {
		w := start(uint64(n+1), 1+rng.Uint64N(800))
		w.kill(t)
		killed := time.Now()
		c.await(t, "the link of a dead writer stays up", func() bool { return !c.up })
		slowest = max(slowest, time.Since(killed))
		frames += c.count
	}
	t.Logf("%d writers killed, %d frames checked; a link was down after %v at most; links that failed before: %v", n, frames, slowest, c.failed)
	if s := p.(fabric.StatsReporter).Stats(nil); !slices.ContainsFunc(s, func(l fabric.LinkStats) bool { return l.Peer == Writer && l.Refused == 0 }) {
		t.Errorf("a killed writer broke the protocol: %+v", s)
	}
	p.Close()
}

// RunStoppedWriter has a member stand still for longer than its peer's tickets wait. When it goes on, so does the link.
func RunStoppedWriter(t *testing.T, open Opener, place string) {
	c, p, start := openReader(t, open, place)
	w := start(1, 100)
	if err := suspendProcess(w.Process); err != nil {
		t.Fatal(err)
	}
	version, refused := uint64(0), 0
	send := func() {
		version++
		if err := p.Publish(writerRow(Reader, 1, version), one(Writer)); err != nil {
			t.Fatal(err)
		}
		if p.Send([]fabric.Outgoing{{To: one(Writer), Lane: fabric.LaneAppend, Ticket: 1, Body: make([]byte, 100)}}) != nil {
			refused++
		}
	}
	for begin := time.Now(); time.Since(begin) < 2*p.Capabilities().TicketTimeout; {
		send()
	}
	if refused == 0 {
		t.Error("there is always credit")
	}
	c.mu.Lock()
	acked, count := c.acked, c.count
	c.mu.Unlock()
	if err := resumeProcess(w.Process); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d rows and frames, %d frames refused, %d acked", version, refused, acked)
	c.await(t, "nothing arrives when the writer goes on", func() bool { return c.count > count+1000 })
	c.await(t, "nothing is acked when the writer goes on", func() bool {
		send()
		return c.acked > acked
	})
	if c.mu.Lock(); c.links > 1 {
		t.Error("the link went down")
	}
	c.mu.Unlock()
	w.kill(t)
	p.Close()
}
