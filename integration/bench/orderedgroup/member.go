package orderedgroup

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/integration/bench/hostproc"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/ordered"
)

const (
	// lifetime bounds the running time of a member's process.
	lifetime = 5 * time.Minute
	// poll is the interval at which a member checks a condition.
	poll = time.Millisecond
	// founder is the member that founds the group and adds the others.
	founder fabric.MemberID = 1
)

// A setup is the first message to a member's process.
type setup struct {
	ID          fabric.MemberID
	Peers       map[fabric.MemberID]string
	Dir, Fabric string
	Patient     bool
}

// A step is a further message.
type step struct {
	Op       op
	Size     int
	Interval time.Duration
	Members  int
	View     uint64
	Mode     mode
}

type op int

const (
	opOpen      op = iota // open the group unless it is open
	opGrow                // at the founder, add voters until there are Members
	opConnect             // wait for a view of Members members, and for routes to them over the fabric
	opLoad                // start sending messages of Size bytes, at most one per Interval
	opStopLoad            // stop sending, and report the latencies
	opLarge               // send or receive a large message of Size bytes
	opState               // enable state transfer, with an empty state
	opFill                // replace the state with Size bytes, and start counting transfers
	opHalfway             // wait until half of a snapshot has arrived
	opCaughtUp            // wait until the state is restored and the backlog is empty
	opSize                // report the size of the state after the load
	opDigest              // wait until the state has Size bytes, and report its digest
	opWordCount           // count the words of Size batches
)

// A member is the program in one process.
type member struct {
	setup
	ctx  context.Context
	fail context.CancelCauseFunc

	group     *ordered.Group
	state     *fileState
	baseline  ordered.State // the counters at opFill
	stopLoad  chan struct{}
	latencies chan measure.Values
}

// Serve is the main function of a member's process. It executes the steps that it reads from in,
// and returns when in is closed. The process must then exit.
func Serve(in io.Reader, out io.Writer) error {
	dec, enc, m := json.NewDecoder(in), json.NewEncoder(out), &member{}
	if err := dec.Decode(&m.setup); err != nil {
		return fmt.Errorf("read the member's setup: %w", err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), lifetime)
	defer cancel()
	m.ctx, m.fail = context.WithCancelCause(ctx)
	ops := map[op]func(step) (measure.Numbers, error){
		opOpen:      m.open,
		opGrow:      m.grow,
		opConnect:   m.connect,
		opLoad:      m.load,
		opStopLoad:  m.endLoad,
		opLarge:     m.large,
		opState:     m.createState,
		opFill:      m.fillState,
		opHalfway:   m.halfway,
		opCaughtUp:  m.caughtUp,
		opSize:      m.size,
		opDigest:    m.digest,
		opWordCount: m.wordCount,
	}
	for result := (measure.Numbers{}); ; {
		var s step
		err := errors.Join(enc.Encode(result), dec.Decode(&s))
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			result, err = ops[s.Op](s)
		}
		if err = errors.Join(err, context.Cause(m.ctx)); err != nil {
			return err
		}
	}
}

// background runs f on another goroutine. An error fails the current step.
func (m *member) background(f func() error) {
	go func() {
		if err := f(); err != nil {
			m.fail(err)
		}
	}()
}

func (m *member) until(done func() bool) error {
	for !done() && m.ctx.Err() == nil {
		time.Sleep(poll)
	}
	return m.ctx.Err()
}

func (m *member) voters() []fabric.MemberID { return slices.Sorted(maps.Keys(m.Peers)) }

// meshFabrics maps the values of Config.Fabric to the names of the mesh's fabrics.
var meshFabrics = map[string]string{"tcp": mesh.FabricStream, "udp": mesh.FabricUDP}

func (m *member) open(step) (measure.Numbers, error) {
	if m.group != nil {
		return nil, nil
	}
	l, err := hostproc.Listener()
	if err != nil {
		return nil, err
	}

	cfg := ordered.Config{
		ID:  m.ID,
		Dir: m.Dir,
		Network: mesh.Config{
			Peers:    m.Peers,
			Listener: l,
			// With any other route, the result would not be that of the fabric.
			Fabrics:       []string{meshFabrics[m.Fabric]},
			DisableRelays: true,
			Logger:        slog.New(slog.NewTextHandler(os.Stderr, nil)),
		},
	}
	if m.Patient {
		cfg.Network.ControlTimeout = 5 * time.Second
		cfg.SuspectAfter = 5 * time.Second
		cfg.StallAfter = 10 * time.Second
	}
	if m.state != nil {
		cfg.Snapshot = m.state.snapshot
		cfg.Restore = m.state.restore
	}

	if m.ID == founder {
		if err := ordered.Found(cfg); err != nil {
			return nil, err
		}
	}
	m.group, err = ordered.Open(cfg)
	if err != nil {
		return nil, err
	}
	if m.state != nil {
		m.background(m.applyToState)
	}
	return nil, nil
}

func (m *member) grow(s step) (measure.Numbers, error) {
	if m.ID != founder {
		return nil, nil
	}

	for _, id := range m.voters()[1:s.Members] {
		if err := m.group.AddVoter(m.ctx, id, ""); err != nil {
			return nil, fmt.Errorf("add member %d: %w", id, err)
		}
	}
	return nil, nil
}

func (m *member) connect(s step) (measure.Numbers, error) {
	var state ordered.State
	err := m.until(func() bool {
		state = m.group.State()
		return state.Member && len(state.View.Members) == s.Members && m.routes() == s.Members-1
	})
	return measure.Numbers{"view": float64(state.View.Number)}, err
}

// routes counts the peers that the member reaches over the fabric that is measured.
func (m *member) routes() (n int) {
	for _, peer := range m.group.Peers() {
		if peer.Route == meshFabrics[m.Fabric] {
			n++
		}
	}
	return n
}

func (m *member) send(body []byte) (*ordered.Ticket, error) {
	return m.group.Send(m.ctx, fabric.ClassAgreed, body)
}

// load sends one message at a time until endLoad is called.
func (m *member) load(s step) (measure.Numbers, error) {
	m.stopLoad, m.latencies = make(chan struct{}), make(chan measure.Values, 1)
	m.background(func() error {
		var latencies measure.Values
		defer func() { m.latencies <- latencies }()
		body, random := make([]byte, s.Size), rand.NewChaCha8([32]byte{byte(m.ID)})
		for tick := time.Tick(s.Interval); ; {
			_, _ = random.Read(body) // It never fails.
			begin := time.Now()
			ticket, err := m.send(body)
			if err == nil {
				err = ticket.Wait(m.ctx)
			}
			if err != nil && !errors.Is(err, ordered.ErrUncertain) { // Exclusions are reported separately.
				return err
			}
			latencies = append(latencies, measure.Millis(time.Since(begin)))
			select {
			case <-tick:
			case <-m.stopLoad:
				return nil
			}
		}
	})
	return nil, nil
}

func (m *member) endLoad(step) (measure.Numbers, error) {
	close(m.stopLoad)
	v := <-m.latencies
	return measure.Numbers{"writes": v.Stat("count"), "p50_ms": v.Stat("p50"), "p99_ms": v.Stat("p99"), "max_ms": v.Stat("max")}, nil
}

// randomData returns the same pseudorandom bytes in every process.
func randomData(size int) io.Reader {
	return io.LimitReader(rand.NewChaCha8([32]byte{}), int64(size))
}

// digestOf returns the first 48 bits of the SHA-256 digest of r, which a float64 holds exactly.
func digestOf(r io.Reader) (float64, error) {
	h := sha256.New()
	_, err := io.Copy(h, r)
	return float64(binary.BigEndian.Uint64(h.Sum(nil)) >> 16), err
}
