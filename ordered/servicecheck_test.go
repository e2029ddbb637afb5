//go:build !race

package ordered

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/bulkhash"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// Violations of the invariants in the package documentation, and of liveness.
var (
	errO1      = errors.New("O1: two members that continued into the next view received different events")
	errO5      = errors.New("O5: memory is not bounded")
	errB2      = errors.New("B2: delivered out of order")
	errG1      = errors.New("G1: members have different states at the same point")
	errG2      = errors.New("G2: a delivered large message was damaged, or its send had failed")
	errG3      = errors.New("G3: keyed messages arrived with a gap, twice, or at the wrong member")
	errG4      = errors.New("G4: the end of a key was reported wrongly")
	errG5      = errors.New("G5: a durable group lost or changed a message that was delivered or acknowledged")
	errG6      = errors.New("G6: an acknowledged message was lost without Recovered")
	errG7      = errors.New("G7: the replies to a query do not describe one recent state")
	errG8      = errors.New("G8: an event has the wrong index")
	errStuck   = errors.New("work did not finish although all members are healthy")
	errLeak    = errors.New("a file was not removed")
	errStopped = errors.New("a healthy member failed or was blamed")
)

// An application is what a simulated process has made of its events.
type application struct {
	state  digest // hash chain of all entries; replaced by a restore
	inView digest // hash chain of the ordered messages of this view
	whole  bool   // whether inView starts at the beginning of the view
	count  int    // ordered messages that this process has applied
	passed fabric.Timestamp
	keys   map[string]*consumedKey
}

type consumedKey struct {
	received map[fabric.MemberID]uint64
	end      *keyEnd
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
	durable   bool
	states    map[viewchange.ViewID]digest // state at the beginning of each view
	histories map[viewchange.ViewID]digest // messages of the view that precedes each view
	committed map[digest]bool              // large messages whose send succeeded
	keys      map[string]*simKey
	counts    map[string]int
	err       error

	// The states of all applications form a tree. In a durable group it must not branch.
	parents          map[digest]transition
	children         map[digest]digest
	acknowledged     map[messageID]uint64 // the view in which each message was acknowledged
	lastAcknowledged messageID
	lastRecovery     uint64 // the latest view whose event had Recovered set

	// wrongIndex is reported only at the end, because a wrong state causes it too and is the better diagnosis.
	wrongIndex error
}

type messageID struct {
	from viewchange.Instance
	seq  uint64
}

// A transition is the entry that led to a state. Its message is zero for a view.
type transition struct {
	parent  digest
	message messageID
	index   uint64 // number of entries that have led to the state
}

func newServiceChecker(mode mode) *serviceChecker {
	return &serviceChecker{
		stateful:     mode != modeStateless,
		durable:      mode == modeDurable,
		states:       map[viewchange.ViewID]digest{},
		histories:    map[viewchange.ViewID]digest{},
		committed:    map[digest]bool{},
		keys:         map[string]*simKey{},
		counts:       map[string]int{},
		parents:      map[digest]transition{},
		children:     map[digest]digest{},
		acknowledged: map[messageID]uint64{},
	}
}

func (c *serviceChecker) fail(kind error, h *host, format string, args ...any) {
	if c.err == nil {
		c.err = fmt.Errorf("%w: member %v at %v: %s", kind, h.id, h.sim.net.Now(), fmt.Sprintf(format, args...))
	}
}

func (c *serviceChecker) addKey(k Key) *simKey {
	c.keys[k.Name] = &simKey{Key: k, sent: map[fabric.MemberID]uint64{}, sealed: map[fabric.MemberID]bool{}}
	return c.keys[k.Name]
}

func (c *serviceChecker) checkOutput(h *host, out *serviceOutput) {
	isRemoved := errors.Is(h.failure, ErrRemoved)
	if (h.failure != nil && !isRemoved) || len(out.Faults) > 0 {
		c.fail(errStopped, h, "failure %v, faults %v", h.failure, out.Faults)
	}

	for _, r := range out.results {
		c.committed[h.sending[r.id]] = r.err == nil
		c.counts["failed large sends"] += int(bit(r.err != nil))
		delete(h.sending, r.id)
	}

	for _, ack := range out.acknowledged {
		from := viewchange.Instance{Member: h.id, Incarnation: h.port.Incarnation(), Generation: ack.frame.generation}
		c.lastAcknowledged = messageID{from: from, seq: ack.frame.seq}
		c.acknowledged[c.lastAcknowledged] = h.ackView
	}
	h.ackView = h.roster.position.view
	if c.durable && len(out.acknowledged) > 0 {
		c.checkSynced(h)
	}

	for _, e := range out.ready {
		if e.Recovered {
			c.lastRecovery = max(c.lastRecovery, e.View.View.Number)
		}
		if e.Class >= fabric.ClassAgreed && !h.app.passed.Before(e.Timestamp) {
			c.fail(errB2, h, "a message at %v follows the report that all up to %v were queued",
				e.Timestamp, h.app.passed)
		}
		if gap, missed := e.gapUpTo(); missed && !gap.IsZero() {
			h.app.passed = fabric.Timestamp{}
		}
	}
	if p := h.passed(); h.app.passed.Before(p) {
		h.app.passed = p
	}

	for _, t := range h.uploader.uploads {
		if t.flow != nil && t.flow.buffered > (maxFlowWindow+2*readBlocks)*h.cfg.blockSize {
			c.fail(errO5, h, "a flow holds %d bytes", t.flow.buffered)
		}
	}
}

// checkSynced checks that the disks of a majority have reached the position that h has committed.
func (c *serviceChecker) checkSynced(h *host) {
	committed := logKey(h.commits.upTo)
	hasSynced := func(id fabric.MemberID) bool {
		d := h.sim.disks[id-1]
		return bytes.Compare(d.highest[:], committed[:]) >= 0
	}

	if h.view != nil && !h.view.Config.Majority(hasSynced) {
		c.fail(errG5, h, "%v is committed before a majority has synced it", h.commits.upTo)
	}
}

// checkEvent applies an event to the application of h.
func (c *serviceChecker) checkEvent(h *host, e *event) {
	c.checkIndex(h, e)

	a := &h.app
	switch {
	case e.Key != nil:
		c.checkKeyed(h, e)
	case e.View != nil:
		c.checkView(h, e)
	default:
		sum := bulkhash.Sum(e.Body)
		if e.Large != nil {
			c.counts["large messages"]++
			sum = bulkhash.Sum(h.takeFile(e.Large.file))
			if !c.committed[sum] {
				c.fail(errG2, h, "message %d of %v", e.Seq, e.From)
			}
		}

		message := appendUints(appendInstance(sum[:], e.From), e.Seq, uint64(e.Class), uint64(e.Timestamp.Time))
		c.advance(h, message, messageID{from: e.From, seq: e.Seq})
		a.inView = bulkhash.Sum(append(message, a.inView[:]...))
		a.count++
	}
}

// checkIndex checks the index of an event that the application of h is about to apply.
func (c *serviceChecker) checkIndex(h *host, e *event) {
	var want uint64
	if c.stateful && e.Key == nil && !e.Notice {
		want = c.parents[h.app.state].index + 1
	}

	if e.Index != want && c.wrongIndex == nil {
		c.wrongIndex = fmt.Errorf("%w: member %v at %v: got %d, want %d", errG8, h.id, h.sim.net.Now(), e.Index, want)
	}
}

// advance applies an entry to the state of the application of h.
func (c *serviceChecker) advance(h *host, entry []byte, message messageID) {
	parent := h.app.state
	state := bulkhash.Sum(slices.Concat(entry, parent[:]))
	h.app.state = state
	c.parents[state] = transition{parent: parent, message: message, index: c.parents[parent].index + 1}

	if other, ok := c.children[parent]; ok && other != state && c.durable {
		c.fail(errG5, h, "another application has received something else instead of %v", message)
	}
	c.children[parent] = state
}

// messagesOf returns the messages that have led to a state.
func (c *serviceChecker) messagesOf(state digest) map[messageID]bool {
	messages := map[messageID]bool{}
	for t, ok := c.parents[state]; ok; t, ok = c.parents[t.parent] {
		messages[t.message] = true
	}
	return messages
}

func (c *serviceChecker) checkView(h *host, e *event) {
	c.counts["recoveries"] += int(bit(e.Recovered))
	if e.Recovered && c.durable {
		c.fail(errG5, h, "Recovered is set")
	}
	if e.Notice {
		return
	}

	a := &h.app
	id := e.View.View.ID()
	compare := func(kind error, known map[viewchange.ViewID]digest, d digest) {
		if other, ok := known[id]; ok && other != d {
			c.fail(kind, h, "at the beginning of view %v", id)
		}
		known[id] = d
	}
	if (c.stateful || e.View.Stayed) && a.whole {
		compare(errO1, c.histories, a.inView)
	}
	a.inView = digest{}
	a.whole = true

	if c.stateful {
		compare(errG1, c.states, a.state)
		c.advance(h, appendUints(nil, id.Number, id.Hash), messageID{})
	}
}

// checkReplies checks a query that has ended. acknowledged is a message that was acknowledged before
// the query began.
func (c *serviceChecker) checkReplies(h *host, q *openQuery, acknowledged messageID) {
	if q.err != nil {
		return
	}
	c.counts["queries"]++
	c.counts["queries with members that left"] += int(bit(len(q.replies.Left) > 0))

	own, answered := q.replies.Bodies[h.id]
	if !answered {
		c.fail(errG7, h, "the member has not answered its own query")
		return
	}
	for id, reply := range q.replies.Bodies {
		if c.stateful && !bytes.Equal(reply, own) {
			c.fail(errG7, h, "the reply of member %v differs", id)
		}
	}

	if c.durable && acknowledged != (messageID{}) && !c.messagesOf(digest(own))[acknowledged] {
		c.fail(errG7, h, "the replies lack the acknowledged message %v", acknowledged)
	}
}

// checkLosses checks that the final state has all acknowledged messages, or that their loss was reported.
func (c *serviceChecker) checkLosses(h *host) {
	final := c.messagesOf(h.app.state)
	for message, view := range c.acknowledged {
		switch {
		case final[message]:
		case c.durable:
			c.fail(errG5, h, "the final state lacks %v", message)
		case c.lastRecovery <= view:
			c.fail(errG6, h, "the final state lacks %v of view %d", message, view)
		}
	}

	if _, longer := c.children[h.app.state]; longer && c.durable {
		c.fail(errG5, h, "an application has been ahead of the final state")
	}
}

// unusedFiles returns the files of a member to which neither its history nor its log refers.
func (h *host) unusedFiles() []string {
	used := appendFiles(nil, h.replica.history.entries...)
	if h.replica.log != nil {
		used = append(used, h.replica.log.snapshot.file.name)
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(h.files)), func(name string) bool {
		return slices.Contains(used, name)
	})
}

func (c *serviceChecker) checkKeyed(h *host, e *event) {
	if h.app.keys == nil {
		h.app.keys = map[string]*consumedKey{}
	}
	k := c.keys[e.Key.Name]
	got := h.app.keys[e.Key.Name]
	if got == nil {
		got = &consumedKey{received: map[fabric.MemberID]uint64{}}
		h.app.keys[e.Key.Name] = got
	}

	d := newDecoder(e.Body)
	switch {
	case got.end != nil:
		c.fail(errG4, h, "an event follows the end of %v", k.Key)
	case e.Sealed != nil:
		got.end = e.Sealed
		c.counts["keys"]++
		c.counts["keys with missing producers"] += int(bit(len(e.Sealed.Missing) > 0))
		for _, p := range k.Producers {
			complete := k.sealed[p] && got.received[p] == k.sent[p]
			if !complete && !slices.Contains(e.Sealed.Missing, p) {
				c.fail(errG4, h, "%v ended with %d of %d messages of producer %v, sealed: %v",
					k.Key, got.received[p], k.sent[p], p, k.sealed[p])
			}
		}
	case d.Uvarint() != got.received[e.From.Member] || !k.consumedBy(h.id):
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
		first := &hosts[0].app
		switch {
		case h.app.whole && first.whole && h.app.inView != first.inView:
			c.fail(errO1, h, "in the last view")
		case c.stateful && h.app.state != first.state:
			c.fail(errG1, h, "at the end")
		case len(h.sending)+len(h.consumer.open) > 0:
			c.fail(errStuck, h, "%d large sends and %d keys are pending", len(h.sending), len(h.consumer.open))
		case len(h.unusedFiles()) > 0 || h.backlog.bytes != 0:
			c.fail(errLeak, h, "files %v, backlog of %d bytes", h.unusedFiles(), h.backlog.bytes)
		case h.replica.history.size().total > h.retention.historyLimit()+h.cfg.maxHistory:
			c.fail(errO5, h, "the history holds %d bytes", h.replica.history.size().total)
		case h.commits.pending != 0 || h.commits.pendingBytes != 0:
			c.fail(errStuck, h, "%d messages were not acknowledged", h.commits.pending)
		case c.stateful:
			c.checkLosses(h)
		}

		for _, name := range slices.Sorted(maps.Keys(c.keys)) {
			k := c.keys[name]
			got := h.app.keys[name]
			stayed := func(id fabric.MemberID) bool { return h.presentSince(id, k.View) }
			mustEnd := stayed(h.id) && k.consumedBy(h.id) && slices.ContainsFunc(k.Producers, stayed)
			switch {
			case !mustEnd:
			case got == nil || got.end == nil:
				c.fail(errStuck, h, "%v did not end", k.Key)
			case slices.ContainsFunc(got.end.Missing, stayed):
				c.fail(errG4, h, "producers %v of %v are reported missing, but not all of them have left",
					got.end.Missing, k.Key)
			}
		}
	}

	if c.err == nil {
		c.err = c.wrongIndex
	}
}
