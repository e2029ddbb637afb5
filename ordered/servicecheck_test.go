package ordered

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// Violations of the invariants in the package documentation, and of liveness.
var (
	errG1      = errors.New("G1: members have different states at the same point")
	errG2      = errors.New("G2: a delivered large message was damaged, or its send had failed")
	errG3      = errors.New("G3: keyed messages arrived with a gap, twice, or at the wrong member")
	errG4      = errors.New("G4: the end of a key was reported wrongly")
	errStuck   = errors.New("work did not finish although all members are healthy")
	errLeak    = errors.New("a file was not removed")
	errStopped = errors.New("a healthy member failed or was blamed")
)

// An application is what a simulated process has made of its events.
type application struct {
	state  digest // hash chain of all ordered messages; replaced by a restore
	inView digest // hash chain of the ordered messages of this view
	whole  bool   // whether inView starts at the beginning of the view
	count  int    // ordered messages that this process has applied
	passed fabric.Timestamp
	keys   map[string]*consumedKey
}

type consumedKey struct {
	received map[fabric.MemberID]uint64
	end      *Sealed
}

// A simKey records what the producers of a key have really done.
type simKey struct {
	Key
	sent   map[fabric.MemberID]uint64
	sealed map[fabric.MemberID]bool
}

// A serviceChecker compares what the applications see with each other and with what was sent.
type serviceChecker struct {
	stateful  bool
	states    map[barrier.ViewID]digest // state at the beginning of each view
	histories map[barrier.ViewID]digest // messages of the view that precedes each view
	committed map[digest]bool           // large messages whose send succeeded
	keys      map[string]*simKey
	counts    map[string]int
	err       error
}

func newServiceChecker(stateful bool) *serviceChecker {
	return &serviceChecker{
		stateful: stateful, states: map[barrier.ViewID]digest{}, histories: map[barrier.ViewID]digest{},
		committed: map[digest]bool{}, keys: map[string]*simKey{}, counts: map[string]int{},
	}
}

func (c *serviceChecker) fail(kind error, h *host, format string, args ...any) {
	if c.err == nil {
		c.err = fmt.Errorf("%w: member %v at %v: %s", kind, h.id, h.sim.net.Now(), fmt.Sprintf(format, args...))
	}
}

func (c *serviceChecker) addKey(k Key) *simKey {
	c.keys[k.Name] = &simKey{k, map[fabric.MemberID]uint64{}, map[fabric.MemberID]bool{}}
	return c.keys[k.Name]
}

func (c *serviceChecker) checkOutput(h *host, out *serviceOutput) {
	if h.failure != nil || len(out.Faults) > 0 {
		c.fail(errStopped, h, "failure %v, faults %v", h.failure, out.Faults)
	}
	for _, r := range out.results {
		c.committed[h.sending[r.id]] = r.err == nil
		c.counts["failed large sends"] += int(bit(r.err != nil))
		delete(h.sending, r.id)
	}
	for _, e := range out.ready {
		if e.Class >= fabric.ClassAgreed && !h.app.passed.Before(e.Timestamp) {
			c.fail(errB2, h, "a message at %v follows the report that all up to %v were queued", e.Timestamp, h.app.passed)
		}
		if e.View != nil && !e.View.Stayed {
			h.app.passed = fabric.Timestamp{}
		}
	}
	if p := h.passed(); h.app.passed.Before(p) {
		h.app.passed = p
	}
	for _, t := range h.uploads {
		if t.flow != nil && t.flow.buffered > (maxFlowWindow+2*readBlocks)*h.cfg.blockSize {
			c.fail(errO5, h, "a flow holds %d bytes", t.flow.buffered)
		}
	}
}

// checkEvent applies an event to the application of h.
func (c *serviceChecker) checkEvent(h *host, e *Event) {
	switch a := &h.app; {
	case e.Key != nil:
		c.checkKeyed(h, e)
	case e.View != nil:
		c.checkView(h, e)
	default:
		sum := sha256.Sum256(e.Body)
		if e.Large != nil {
			c.counts["large messages"]++
			if sum = sha256.Sum256(h.takeFile(e.Large.file)); !c.committed[sum] {
				c.fail(errG2, h, "message %d of %v", e.Seq, e.From)
			}
		}
		message := appendUints(appendInstance(sum[:], e.From), e.Seq, uint64(e.Class), uint64(e.Timestamp.Time))
		a.state, a.inView = sha256.Sum256(append(message, a.state[:]...)), sha256.Sum256(append(message, a.inView[:]...))
		a.count++
	}
}

func (c *serviceChecker) checkView(h *host, e *Event) {
	a, id := &h.app, e.View.View.ID()
	compare := func(kind error, known map[barrier.ViewID]digest, d digest) {
		if other, ok := known[id]; ok && other != d {
			c.fail(kind, h, "at the beginning of view %v", id)
		}
		known[id] = d
	}
	if e.View.Stayed && a.whole {
		compare(errO1, c.histories, a.inView)
	}
	a.inView, a.whole = digest{}, e.Timestamp.IsZero()
	if c.stateful && e.View.Member && a.whole {
		compare(errG1, c.states, a.state)
	}
	c.counts["recoveries"] += int(bit(e.Recovered))
}

func (c *serviceChecker) checkKeyed(h *host, e *Event) {
	if h.app.keys == nil {
		h.app.keys = map[string]*consumedKey{}
	}
	k, got := c.keys[e.Key.Name], h.app.keys[e.Key.Name]
	if got == nil {
		got = &consumedKey{received: map[fabric.MemberID]uint64{}}
		h.app.keys[e.Key.Name] = got
	}
	switch d := (decoder{rest: e.Body}); {
	case got.end != nil:
		c.fail(errG4, h, "an event follows the end of %v", k.Key)
	case e.Sealed != nil:
		got.end = e.Sealed
		c.counts["keys"]++
		c.counts["keys with missing producers"] += int(bit(len(e.Sealed.Missing) > 0))
		for _, p := range k.Producers {
			if !slices.Contains(e.Sealed.Missing, p) && (!k.sealed[p] || got.received[p] != k.sent[p]) {
				c.fail(errG4, h, "%v ended with %d of %d messages of producer %v, sealed: %v", k.Key, got.received[p], k.sent[p], p, k.sealed[p])
			}
		}
	case d.uint() != got.received[e.From.Member] || !k.consumedBy(h.id):
		c.fail(errG3, h, "%v from %v, want message %d", k.Key, e.From, got.received[e.From.Member])
	default:
		got.received[e.From.Member]++
	}
}

func (k *simKey) consumedBy(id fabric.MemberID) bool {
	return len(k.Consumers) == 0 || slices.Contains(k.Consumers, id)
}

// checkEnd checks a group that has settled, and whose producers have sealed all their keys.
func (c *serviceChecker) checkEnd(hosts []*host) {
	for _, h := range hosts {
		switch first := &hosts[0].app; {
		case h.app.whole && first.whole && h.app.inView != first.inView:
			c.fail(errO1, h, "in the last view")
		case c.stateful && h.app.state != first.state:
			c.fail(errG1, h, "at the end")
		case len(h.sending)+len(h.keyed.open) > 0:
			c.fail(errStuck, h, "%d large sends and %d keys are pending", len(h.sending), len(h.keyed.open))
		case len(h.files) > 0 || h.backlog.bytes != 0:
			c.fail(errLeak, h, "files %v, backlog of %d bytes", slices.Sorted(maps.Keys(h.files)), h.backlog.bytes)
		}
		for _, name := range slices.Sorted(maps.Keys(c.keys)) {
			k, got := c.keys[name], h.app.keys[name]
			stayed := func(id fabric.MemberID) bool { return h.presentSince(id, k.View) }
			switch {
			case !stayed(h.id) || !k.consumedBy(h.id) || !slices.ContainsFunc(k.Producers, stayed):
			case got == nil || got.end == nil:
				c.fail(errStuck, h, "%v did not end", k.Key)
			case slices.ContainsFunc(got.end.Missing, stayed):
				c.fail(errG4, h, "producers %v of %v are reported missing, but not all of them have left", got.end.Missing, k.Key)
			}
		}
	}
}
