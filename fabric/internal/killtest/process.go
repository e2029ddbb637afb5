package killtest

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
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/dev/poll"
)

// Opener opens a port for the tests that use two processes. Both members receive the same place
// argument, such as a directory or an address. The returned connect function starts a session with
// the peer, which is [Writer] or [Reader].
type Opener func(
	place string, self fabric.MemberID, incarnation uint64, h fabric.Handler,
) (p fabric.Port, connect func(peer fabric.MemberID, incarnation uint64) error, err error)

// Writer and Reader are the member IDs in tests that use two processes. The writer runs in the
// child process.
const (
	Writer = fabric.MemberID(1)
	Reader = fabric.MemberID(2)
)

// writerEnv is the environment variable that makes the test binary run as the writer process. Its
// value holds the incarnation and the directory or address to pass to the Opener.
const writerEnv = "KILLTEST_WRITER"

// RunWriterProcess must be called at the start of TestMain. In a child process started by
// [RunKilledWriter] or [RunStoppedWriter], it sends frames until the process is killed. In any
// other process it returns immediately.
func RunWriterProcess(open Opener) {
	text := os.Getenv(writerEnv)
	if text == "" {
		return
	}

	incarnation, place, _ := strings.Cut(text, "|")
	err := flood(open, place, incarnation)
	fmt.Fprintln(os.Stderr, "writer:", err)
	os.Exit(1)
}

// writer is the child process that sends frames.
type writer struct {
	*exec.Cmd
	stderr bytes.Buffer
}

func startWriter(t *testing.T, place string, incarnation uint64) *writer {
	t.Helper()
	w := &writer{Cmd: exec.Command(os.Args[0])}
	w.Env = append(os.Environ(), fmt.Sprintf("%s=%d|%s", writerEnv, incarnation, place))
	w.Stderr = &w.stderr
	if err := w.Start(); err != nil {
		t.Fatal(err)
	}
	return w
}

// kill kills the writer, and fails the test if the writer had already exited.
func (w *writer) kill(t *testing.T) {
	t.Helper()
	_ = w.Process.Kill()

	// The exit code is -1 if a signal ended the process.
	var exit *exec.ExitError
	if err := w.Wait(); !errors.As(err, &exit) || exit.ExitCode() != -1 {
		t.Errorf("the writer exited before it was killed: %v: %s", err, &w.stderr)
	}
}

// writerBody appends the content of frame or row n to dst. The content is different for every n.
func writerBody(dst []byte, n uint64, size int) []byte {
	for start := len(dst); len(dst) < start+8+size; {
		dst = binary.LittleEndian.AppendUint64(dst, n)
	}
	return dst
}

// writerSize returns the body size of frame n, which ranges from zero to almost 30,000 bytes.
func writerSize(n uint64) int {
	switch n % 4 {
	case 0:
		return int(n * 7919 % 30000)
	case 1:
		return 0
	}
	return int(n * 31 % 2000)
}

// flood opens the writer's port and sends frames and rows as fast as possible.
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

	next := [fabric.Lanes]uint64{1, 1, 1}
	version := uint64(1)
	var body []byte
	for lane := fabric.Lane(0); ; lane = (lane + 1) % fabric.Lanes {
		// The reader derives the expected body from the frame's number and the incarnation.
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
	return fabric.Row{
		Owner:       owner,
		Incarnation: incarnation,
		Version:     version,
		Sections:    fabric.AppendSection(nil, fabric.Section{ID: sectionid.Raft, Version: 1, Value: value}),
	}
}

// waker is a handler that only signals when it is worth retrying Send.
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

// reader is the handler in the test process. It validates everything that it receives from the
// writer.
type reader struct {
	waker
	mu          sync.Mutex // guards the fields below
	up          bool
	links       int  // number of times the link has come up
	reconnected bool // the link came up again for the same incarnation, after a network failure
	downReason  error
	failed      []error // errors that caused those reconnections
	inc         uint64
	next        [fabric.Lanes]uint64
	count       uint64 // frames received from the current incarnation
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
			c.fail("frame %d was delivered while the link was down", f.Link)
		}
		if f.Link != c.next[f.Lane] || f.Stream != f.Link<<16|c.inc {
			c.fail("incarnation %d, %v lane: got frame %d with stream %#x, want frame %d",
				c.inc, f.Lane, f.Link, f.Stream, c.next[f.Lane])
		}
		c.next[f.Lane] = f.Link + 1

		c.want = writerBody(c.want[:0], f.Stream, writerSize(f.Link))
		if !bytes.Equal(f.Body, c.want) {
			c.fail("incarnation %d, %v lane: frame %d is corrupt (%d bytes, want %d)",
				c.inc, f.Lane, f.Link, len(f.Body), len(c.want))
		}
		c.count++
	}
	c.wake()
}

func (c *reader) Gap(_ fabric.MemberID, g fabric.Gap) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// Frames may be missing only if the link has failed in between.
	if !c.reconnected || g.First != c.next[g.Lane] {
		c.fail("unexpected gap %+v: next frame is %d, reconnected is %v", g, c.next[g.Lane], c.reconnected)
	}
	c.next[g.Lane] += g.Count
}

func (c *reader) Row(_ fabric.MemberID, row fabric.Row) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if row.Incarnation != c.inc || row.Version <= c.version {
		c.fail("got row %d.%d after row %d.%d", row.Incarnation, row.Version, c.inc, c.version)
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

	c.up = s.Up
	if c.up {
		c.links++
		c.reconnected = s.Incarnation == c.inc
		if c.reconnected {
			c.failed = append(c.failed, c.downReason)
		} else {
			// This is a new writer, which counts from the beginning.
			c.inc = s.Incarnation
			c.count = 0
			c.version = 0
			c.next = [fabric.Lanes]uint64{1, 1, 1}
		}
	}
	c.downReason = s.Err
	c.wake()
}

// await waits until cond returns true. It fails the test on a timeout or a recorded failure.
func (c *reader) await(t *testing.T, what string, cond func() bool) {
	t.Helper()
	deadline := time.NewTimer(poll.Timeout)
	defer deadline.Stop()

	for {
		c.mu.Lock()
		ok := cond()
		failures := c.failures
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
			t.Fatalf("reader timed out: %s", what)
		}
	}
}

// openReader opens the reader's port. The returned function starts a writer process and waits until
// the given number of its frames have arrived.
func openReader(
	t *testing.T, open Opener, place string,
) (*reader, fabric.Port, func(incarnation, frames uint64) *writer) {
	c := &reader{waker: waker{woken: make(chan struct{}, 1)}}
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
		c.await(t, "no frames arrived", func() bool { return c.inc == incarnation && c.count >= frames })
		return w
	}
}

// RunKilledWriter repeatedly starts a process that sends to a port, kills it at a random moment,
// and checks that the port delivers no corrupt data and reports the link as down. It stops after
// the given number of kills or after the duration most. TestMain must call [RunWriterProcess].
func RunKilledWriter(t *testing.T, open Opener, place string, kills int, most time.Duration, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 3))
	c, p, start := openReader(t, open, place)

	n := 0
	frames := uint64(0)
	slowest := time.Duration(0)
	for begin := time.Now(); n < kills && time.Since(begin) < most && !t.Failed(); n++ {
		w := start(uint64(n+1), 1+rng.Uint64N(800))
		w.kill(t)

		killed := time.Now()
		c.await(t, "the link to the killed writer stayed up", func() bool { return !c.up })
		slowest = max(slowest, time.Since(killed))
		frames += c.count
	}
	t.Logf("killed %d writers and checked %d frames; detecting a kill took at most %v; other link failures: %v",
		n, frames, slowest, c.failed)

	s := p.(fabric.StatsReporter).Stats(nil)
	if !slices.ContainsFunc(s, func(l fabric.LinkStats) bool { return l.Peer == Writer && l.Refused == 0 }) {
		t.Errorf("killing a writer was counted as a protocol violation: %+v", s)
	}
	p.Close()
}

// RunStoppedWriter suspends a peer process for longer than a frame may wait for its ack
// (TicketTimeout), and checks that the link stays up and carries traffic again after the process
// resumes. TestMain must call [RunWriterProcess].
func RunStoppedWriter(t *testing.T, open Opener, place string) {
	c, p, start := openReader(t, open, place)
	w := start(1, 100)
	if err := suspendProcess(w.Process); err != nil {
		t.Fatal(err)
	}

	version := uint64(0)
	refused := 0
	send := func() {
		version++
		if err := p.Publish(writerRow(Reader, 1, version), one(Writer)); err != nil {
			t.Fatal(err)
		}
		frame := fabric.Outgoing{To: one(Writer), Lane: fabric.LaneAppend, Ticket: 1, Body: make([]byte, 100)}
		if err := p.Send([]fabric.Outgoing{frame}); err != nil {
			refused++
		}
	}

	for begin := time.Now(); time.Since(begin) < 2*p.Capabilities().TicketTimeout; {
		send()
	}
	for begin := time.Now(); refused == 0 && time.Since(begin) < poll.Timeout; {
		send() // A slow machine has not filled the queue yet.
	}
	if refused == 0 {
		t.Error("Send never ran out of credit while the peer was suspended")
	}

	c.mu.Lock()
	acked := c.acked
	count := c.count
	c.mu.Unlock()
	if err := resumeProcess(w.Process); err != nil {
		t.Fatal(err)
	}
	t.Logf("sent %d rows and frames; %d frames refused, %d acked", version, refused, acked)

	c.await(t, "no frames arrived after the writer resumed", func() bool { return c.count > count+1000 })
	c.await(t, "no frames were acked after the writer resumed", func() bool {
		send()
		return c.acked > acked
	})

	c.mu.Lock()
	if c.links > 1 {
		t.Error("the link went down while the peer was suspended")
	}
	c.mu.Unlock()

	w.kill(t)
	p.Close()
}

func one(id fabric.MemberID) []fabric.MemberID { return []fabric.MemberID{id} }
