package ordered

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/barrier"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Keyed messages and seals travel in one flow from each producer to each consumer, so a seal
// follows all messages that it covers. The flow is a sequence of records:
//
//	length of the rest (4 bytes, little-endian)
//	the kind of the record
//	for a message or a seal: the encoded key, as a byte string
//	for a reply: the sequence number of the query, and the reason for a failure as a byte string
//	the message or the reply

// Kinds of records.
const (
	recordMessage = iota
	recordSeal
	recordReply
)

const (
	// recordHeader is the size of a record's length, and maxRecord is its largest valid value.
	recordHeader = 4
	maxRecord    = MaxMessage + 2*maxKeyName
	// maxKeyName is the maximum length of Key.Name in bytes.
	maxKeyName = 1024
	// maxOpenKeys bounds the incomplete keys that one producer can start at a consumer. The consumer
	// then stops reading that producer's flow until the other producers catch up.
	maxOpenKeys = 1 << 16
	// maxSealedKeys is the number of its own latest seals that a producer remembers.
	maxSealedKeys = 1 << 16
)

// keyed is the part of a service that implements Group.Produce and Group.Seal. Its maps are indexed
// by encoded keys.
type keyed struct {
	channels []*channel          // one for each member of the view, including the local one
	open     map[string]*openKey // keys that the local consumer has seen and that are not complete
	more     bool                // whether a channel has used its share of the event queue

	unsealed    map[string]bool // keys that the local producer has used and not sealed
	sealed      map[string]bool // keys that the local producer has sealed
	sealedOrder []string        // the same keys, oldest first
	probeAt     time.Duration   // earliest time for the next kindProbe
	// dropped reports that the local member was excluded with unacknowledged records, and has produced
	// nothing since.
	dropped bool

	completed  uint64 // see GroupState.SealedKeys
	incomplete uint64 // see GroupState.IncompleteKeys
}

// A channel is the pair of keyed flows between the local instance and a peer.
type channel struct {
	peer   barrier.Instance
	out    *flowSender
	in     flowReceiver
	unread []byte // data from in that has not been processed
	// replies is the size of the replies that were written to out after the latest message or seal.
	replies int
	opened  int  // open keys that the peer was the first to mention
	warned  bool // whether a warning about maxOpenKeys has been issued
	broken  bool // whether the peer has sent a malformed record
}

type openKey struct {
	key     *Key
	opener  *channel
	waiting []fabric.MemberID // producers that can still seal
	missing []fabric.MemberID // producers that have left without sealing
}

// appendKey appends an encoding of k that does not depend on the order of its lists.
func appendKey(dst []byte, k *Key) []byte {
	dst = appendBytes(dst, k.Name)
	dst = appendUints(dst, k.View)
	for _, ids := range [...][]fabric.MemberID{k.Producers, k.Consumers} {
		if !slices.IsSorted(ids) {
			ids = slices.Sorted(slices.Values(ids)) // The caller owns the list, so sort a copy.
		}
		dst = appendMembers(dst, ids)
	}
	return dst
}

func parseKey(b []byte) (*Key, bool) {
	d := newDecoder(b)
	k := &Key{Name: string(d.bytes()), View: d.Uvarint(), Producers: d.members(), Consumers: d.members()}
	return k, d.Done() && k.validate() == nil
}

func (s *service) channel(peer barrier.Instance) *channel {
	for _, c := range s.keyed.channels {
		if c.peer == peer {
			return c
		}
	}
	return nil
}

// openChannels creates the channels to the new members of the view.
func (s *service) openChannels() {
	for _, m := range s.view.Members {
		if s.channel(m) == nil {
			out := newFlowSender(flowID{view: s.view.Number}, s.cfg.blockSize, []barrier.Instance{m}, maxFlowWindow)
			s.keyed.channels = append(s.keyed.channels, &channel{peer: m, out: out})
		}
	}
}

// produce sends a message or a seal to all consumers of a valid key, or to none. It returns
// ErrWindowFull if the caller should try again later.
func (s *service) produce(now endpoint.Instant, k *Key, body []byte, seal bool) error {
	s.now = now
	self := s.endpoint.Config().Self
	id := appendKey(s.scratch[:0], k)

	switch {
	case s.departure.begun:
		return errLeaving
	case !slices.Contains(k.Producers, self):
		return fmt.Errorf("%w: member %v is not among the producers %v of %q", ErrKey, self, k.Producers, k.Name)
	case k.View > s.state.position.view:
		return ErrWindowFull // Another member may have installed the view first.
	case s.view == nil || !s.presentSince(self, k.View):
		return fmt.Errorf("%w: member %v has not belonged to every view since view %d, so it is missing from %q; "+
			"use a key of the current view", ErrStaleKey, self, k.View, k.Name)
	case s.keyed.sealed[string(id)] && seal:
		return nil
	case s.keyed.sealed[string(id)]:
		return fmt.Errorf("%w: %q in view %d; use another name", ErrSealed, k.Name, k.View)
	case len(s.keyed.unsealed) >= maxOpenKeys && !s.keyed.unsealed[string(id)]:
		return fmt.Errorf("%w: member %v has %d unsealed keys, which is the limit; seal some before using %q",
			ErrKey, self, maxOpenKeys, k.Name)
	}

	// Check all consumers before writing to any, so that a retry cannot duplicate the record.
	consumers := make([]*channel, 0, barrier.MaxMembers)
	for _, c := range s.keyed.channels {
		listed := len(k.Consumers) == 0 || slices.Contains(k.Consumers, c.peer.Member)
		if !listed || !s.presentSince(c.peer.Member, k.View) {
			continue
		}
		if c.out.buffered >= s.endpoint.Config().WindowBytes {
			s.probe(c.peer.Member)
			return ErrWindowFull
		}
		consumers = append(consumers, c)
	}

	kind := uint64(recordMessage)
	if seal {
		kind = recordSeal
	}

	// The header is built behind the key, in the same buffer.
	s.scratch = append(id, make([]byte, recordHeader)...)
	s.scratch = appendUints(s.scratch, kind)
	s.scratch = appendBytes(s.scratch, id)
	for _, c := range consumers {
		c.writeRecord(s.scratch[len(id):], body)
		c.replies = 0
	}
	s.keyed.dropped = false

	if seal {
		s.keyed.rememberSeal(string(id))
	} else if !s.keyed.unsealed[string(id)] { // Unlike the assignment, the lookup does not allocate.
		s.keyed.unsealed[string(id)] = true
	}
	return nil
}

// writeRecord sends a record. The header begins with space for the record's length.
func (c *channel) writeRecord(header, body []byte) {
	binary.LittleEndian.PutUint32(header, uint32(len(header)-recordHeader+len(body)))
	c.out.write(header)
	c.out.write(body)
}

// probe tells members that the local one is waiting for their applications.
func (s *service) probe(members ...fabric.MemberID) {
	if s.now.Mono < s.keyed.probeAt {
		return
	}

	sent := s.order(control{kind: kindProbe, receivers: members})
	if sent {
		s.keyed.probeAt = s.now.Mono + s.endpoint.Config().StallAfter
	}
}

// applyProbe makes a member that has stopped receiving refuse further ordered messages, including
// the next probe. It is then excluded like any member that blocks the order.
func (s *service) applyProbe(c *control) {
	if slices.Contains(c.receivers, s.self.Member) && s.now.Mono-s.receivedAt >= s.endpoint.Config().StallAfter {
		s.blocking = true
	}
}

func (k *keyed) rememberSeal(id string) {
	delete(k.unsealed, id)
	if len(k.sealedOrder) == maxSealedKeys {
		delete(k.sealed, k.sealedOrder[0])
		k.sealedOrder = k.sealedOrder[1:]
	}

	k.sealed[id] = true
	k.sealedOrder = append(k.sealedOrder, id)
}

// runChannels sends and receives keyed records.
func (s *service) runChannels() {
	s.keyed.more = false
	space := &s.queue.keyed
	for _, c := range s.keyed.channels {
		if !space.full {
			// Producers get equal shares of the free space, so that a busy one cannot starve the rest.
			share := max((space.maxEvents-space.events)/len(s.keyed.channels), 1)
			if usedUp := s.consume(c, share); usedUp {
				s.keyed.more = true
			}
		}

		if c.peer != s.self {
			s.sendAck(c.peer, c.out.id, &c.in)
			c.out.transmit(s.now.Mono, s.sendBlock)
		}
	}
}

// nextData returns more data from a producer, or nil. The local member's data needs no packets.
func (s *service) nextData(c *channel) (data []byte) {
	if c.peer != s.self {
		return c.in.read()
	}

	data = c.out.unsent
	c.out.unsent = nil
	c.out.buffered = 0
	return data
}

// consume processes up to limit records from a producer, and reports whether it reached the limit.
func (s *service) consume(c *channel, limit int) bool {
	for !c.broken && limit > 0 {
		if len(c.unread) >= recordHeader {
			n := binary.LittleEndian.Uint32(c.unread)
			if n > maxRecord {
				s.breakChannel(c)
				return false
			}

			if end := recordHeader + int(n); end <= len(c.unread) {
				// The application gets a part of this slice, and must not append into the next record.
				record := c.unread[recordHeader:end:end]
				if applied := s.applyRecord(c, record); !applied {
					return false
				}
				c.unread = c.unread[end:]
				limit--
				continue
			}
		}

		// The next record is incomplete. Records and blocks have independent boundaries.
		switch block := s.nextData(c); {
		case block == nil:
			return false
		case len(c.unread) == 0:
			c.unread = block
		default:
			c.unread = append(c.unread, block...)
		}
	}
	return limit == 0
}

// breakChannel stops reading from a producer, so that no seal after a lost record is believed.
func (s *service) breakChannel(c *channel) {
	c.broken = true
	s.warn("member %v sent a malformed keyed message; its keys cannot complete until it is restarted", c.peer.Member)
}

// applyRecord processes a record, or returns false if the record has to wait.
func (s *service) applyRecord(c *channel, record []byte) bool {
	d := newDecoder(record)
	kind := d.length(recordReply)
	if kind == recordReply {
		s.applyReply(c.peer, &d)
		return true
	}

	id := d.bytes()
	k := s.keyed.open[string(id)]
	if k == nil {
		k = s.openKey(c, id)
		if k == nil {
			return false
		}
	}

	switch i := slices.Index(k.waiting, c.peer.Member); {
	case i < 0:
		s.warn("member %v used the key %q after sealing it; the message is dropped", c.peer.Member, k.key.Name)
	case kind == recordSeal:
		k.waiting = slices.Delete(k.waiting, i, i+1)
		s.completeKey(string(id), k)
	default:
		s.out.ready = append(s.out.ready, Event{From: c.peer, Class: fabric.ClassFIFO, Key: k.key, Body: d.Rest()})
	}
	return true
}

// openKey starts to track a key, or returns nil if that is not possible yet.
func (s *service) openKey(c *channel, id []byte) *openKey {
	key, ok := parseKey(id)
	switch {
	case !ok:
		s.breakChannel(c)
		return nil
	case key.View > s.view.Number:
		// The producer has installed that view first. Which producers count is not known here yet.
		return nil
	case c.opened >= maxOpenKeys:
		if !c.warned {
			s.warn("member %v has started %d keys that are not complete, so its further messages wait; "+
				"check that all producers seal every key and use equal keys", c.peer.Member, c.opened)
		}
		c.warned = true
		return nil
	}

	k := &openKey{key: key, opener: c}
	for _, p := range key.Producers {
		if s.presentSince(p, key.View) {
			k.waiting = append(k.waiting, p)
		} else {
			k.missing = append(k.missing, p)
		}
	}

	c.opened++
	s.keyed.open[string(id)] = k
	return k
}

// completeKey reports a key to the application if no producer can add to it.
func (s *service) completeKey(id string, k *openKey) {
	if len(k.waiting) > 0 {
		return
	}

	delete(s.keyed.open, id)
	k.opener.opened--
	s.keyed.completed++
	if len(k.missing) > 0 {
		s.keyed.incomplete++
	}

	slices.Sort(k.missing)
	s.out.ready = append(s.out.ready, Event{Class: fabric.ClassFIFO, Key: k.key, Sealed: &Sealed{Missing: k.missing}})
}

// retainChannels closes the channels to instances that are not among members. Those instances are
// missing from every key whose seal has not arrived.
func (s *service) retainChannels(members []barrier.Instance) {
	excluded := !slices.Contains(members, s.self)
	if excluded && len(s.owedConsumers()) > 0 {
		s.keyed.dropped = true
	}

	var left []fabric.MemberID
	s.keyed.channels = slices.DeleteFunc(s.keyed.channels, func(c *channel) bool {
		if slices.Contains(members, c.peer) {
			return false
		}
		// What has arrived still counts, even if the event queue is full. It may include seals.
		s.consume(c, math.MaxInt)
		left = append(left, c.peer.Member)
		return true
	})

	if excluded {
		clear(s.keyed.unsealed)
	}
	if len(left) == 0 {
		return
	}

	// Sort the keys, so that the order of their events is deterministic.
	for _, id := range slices.Sorted(maps.Keys(s.keyed.open)) {
		k := s.keyed.open[id]
		for _, p := range left {
			if i := slices.Index(k.waiting, p); i >= 0 {
				k.waiting = slices.Delete(k.waiting, i, i+1)
				k.missing = append(k.missing, p)
			}
		}
		s.completeKey(id, k)
	}
}
