package ordered

import (
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// maxOpenKeys bounds the incomplete keys that one producer can start at a consumer. The consumer
// then stops reading that producer's flow until the other producers catch up.
const maxOpenKeys = 1 << 16

// A consumer reads the channels. It turns keyed messages and seals into events, and passes replies to their queries.
type consumer struct {
	*local
	channels *channels
	queries  *queries

	open map[string]*openKey // keys that have been seen and are not complete, by their encoding
	more bool                // whether a channel has used its share of the event queue

	completed  uint64 // see State.SealedKeys
	incomplete uint64 // see State.IncompleteKeys
}

type openKey struct {
	key     *Key
	opener  *channel
	waiting []fabric.MemberID // producers that can still seal
	missing []fabric.MemberID // producers that have left without sealing
}

// run processes the records that have arrived, as far as the event queue has space for keyed messages.
func (co *consumer) run(space usage) {
	co.more = false
	if space.full {
		return
	}

	for _, c := range co.channels.all {
		// Producers get equal shares of the free space, so that a busy one cannot starve the rest.
		share := max((space.maxEvents-space.events)/len(co.channels.all), 1)
		if usedUp := co.consume(c, share); usedUp {
			co.more = true
		}
	}
}

// consume processes up to limit records from a producer, and reports whether it reached the limit.
func (co *consumer) consume(c *channel, limit int) bool {
	for !c.broken && limit > 0 {
		if len(c.unread) >= recordHeader {
			n := binary.LittleEndian.Uint32(c.unread)
			if n > maxRecord {
				co.channels.breakChannel(c)
				return false
			}

			if end := recordHeader + int(n); end <= len(c.unread) {
				// The application gets a part of this slice, and must not append into the next record.
				record := c.unread[recordHeader:end:end]
				if applied := co.applyRecord(c, record); !applied {
					return false
				}
				c.unread = c.unread[end:]
				limit--
				continue
			}
		}

		// The next record is incomplete. Records and blocks have independent boundaries.
		switch block := co.channels.nextData(c); {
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

// applyRecord processes a record, or returns false if the record has to wait.
func (co *consumer) applyRecord(c *channel, record []byte) bool {
	d := newDecoder(record)
	kind := d.length(recordReply)
	if kind == recordReply {
		co.queries.applyReply(c.peer, &d)
		return true
	}

	id := d.bytes()
	k := co.open[string(id)]
	if k == nil {
		k = co.openKey(c, id)
		if k == nil {
			return false
		}
	}

	switch i := slices.Index(k.waiting, c.peer.Member); {
	case i < 0:
		co.warn("member %v used the key %q after sealing it; the message is dropped", c.peer.Member, k.key.Name)
	case kind == recordSeal:
		k.waiting = slices.Delete(k.waiting, i, i+1)
		co.completeKey(string(id), k)
	default:
		co.out.ready = append(co.out.ready, event{From: c.peer, Class: fabric.ClassFIFO, Key: k.key, Body: d.Rest()})
	}
	return true
}

// openKey starts to track a key, or returns nil if that is not possible yet.
func (co *consumer) openKey(c *channel, id []byte) *openKey {
	key, ok := parseKey(id)
	switch {
	case !ok:
		co.channels.breakChannel(c)
		return nil
	case key.View > co.view.Number:
		// The producer has installed that view first. Which producers count is not known here yet.
		return nil
	case c.opened >= maxOpenKeys:
		if !c.warned {
			co.warn("member %v has started %d keys that are not complete, so its further messages wait; "+
				"check that all producers seal every key and use equal keys", c.peer.Member, c.opened)
		}
		c.warned = true
		return nil
	}

	k := &openKey{key: key, opener: c}
	for _, p := range key.Producers {
		if co.presentSince(p, key.View) {
			k.waiting = append(k.waiting, p)
		} else {
			k.missing = append(k.missing, p)
		}
	}

	c.opened++
	co.open[string(id)] = k
	return k
}

// completeKey reports a key to the application if no producer can add to it.
func (co *consumer) completeKey(id string, k *openKey) {
	if len(k.waiting) > 0 {
		return
	}

	delete(co.open, id)
	k.opener.opened--
	co.completed++
	if len(k.missing) > 0 {
		co.incomplete++
	}

	slices.Sort(k.missing)
	co.out.ready = append(co.out.ready, event{Class: fabric.ClassFIFO, Key: k.key, Sealed: &keyEnd{Missing: k.missing}})
}

// drain processes channels that have been closed. Their peers are missing from every key whose seal has not
// arrived.
func (co *consumer) drain(closed []*channel) {
	var left []fabric.MemberID
	for _, c := range closed {
		// What has arrived still counts, even if the event queue is full. It may include seals.
		co.consume(c, math.MaxInt)
		left = append(left, c.peer.Member)
	}
	if len(left) == 0 {
		return
	}

	// Sort the keys, so that the order of their events is deterministic.
	for _, id := range slices.Sorted(maps.Keys(co.open)) {
		k := co.open[id]
		for _, p := range left {
			if i := slices.Index(k.waiting, p); i >= 0 {
				k.waiting = slices.Delete(k.waiting, i, i+1)
				k.missing = append(k.missing, p)
			}
		}
		co.completeKey(id, k)
	}
}
