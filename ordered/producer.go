package ordered

import (
	"fmt"
	"slices"

	"github.com/raftdv/dv/internal/order/viewchange"
)

// maxSealedKeys is the number of its own latest seals that a producer remembers.
const maxSealedKeys = 1 << 16

// A producer implements Group.Produce and Group.Seal. Its maps are indexed by encoded keys.
type producer struct {
	*local
	channels *channels
	throttle *throttle

	unsealed    map[string]bool // keys that the producer has used and not sealed
	sealed      map[string]bool // keys that it has sealed
	sealedOrder []string        // the same keys, oldest first
	// dropped reports that the local member was excluded with unacknowledged records, and has produced
	// nothing since.
	dropped bool
	scratch []byte
}

// produce sends a message or a seal to all consumers of a valid key, or to none. It returns
// ErrBusy if the caller should try again later.
func (p *producer) produce(k *Key, body []byte, seal bool) error {
	self := p.endpoint.Config().Self
	id := appendKey(p.scratch[:0], k)

	switch {
	case !slices.Contains(k.Producers, self):
		return fmt.Errorf("%w: member %v is not among the producers %v of %q", ErrKey, self, k.Producers, k.Name)
	case k.View > p.last.at.view:
		return ErrBusy // Another member may have installed the view first.
	case p.view == nil || !p.presentSince(self, k.View):
		return fmt.Errorf("%w: member %v has not belonged to every view since view %d, so it is missing from %q; "+
			"use a key of the current view", ErrStaleKey, self, k.View, k.Name)
	case p.sealed[string(id)] && seal:
		return nil
	case p.sealed[string(id)]:
		return fmt.Errorf("%w: %q in view %d; use another name", ErrSealed, k.Name, k.View)
	case len(p.unsealed) >= maxOpenKeys && !p.unsealed[string(id)]:
		return fmt.Errorf("%w: member %v has %d unsealed keys, which is the limit; seal some before using %q",
			ErrKey, self, maxOpenKeys, k.Name)
	}

	// Check all consumers before writing to any, so that a retry cannot duplicate the record.
	consumers := make([]*channel, 0, viewchange.MaxMembers)
	for _, c := range p.channels.all {
		listed := len(k.Consumers) == 0 || slices.Contains(k.Consumers, c.peer.Member)
		if !listed || !p.presentSince(c.peer.Member, k.View) {
			continue
		}
		if c.out.buffered >= p.endpoint.Config().WindowBytes {
			p.throttle.probe(c.peer.Member)
			return ErrBusy
		}
		consumers = append(consumers, c)
	}

	kind := uint64(recordMessage)
	if seal {
		kind = recordSeal
	}

	// The header is built behind the key, in the same buffer.
	p.scratch = append(id, make([]byte, recordHeader)...)
	p.scratch = appendUints(p.scratch, kind)
	p.scratch = appendBytes(p.scratch, id)
	for _, c := range consumers {
		c.writeRecord(p.scratch[len(id):], body)
		c.replies = 0
	}
	p.dropped = false

	if seal {
		p.rememberSeal(string(id))
	} else if !p.unsealed[string(id)] { // Unlike the assignment, the lookup does not allocate.
		p.unsealed[string(id)] = true
	}
	return nil
}

func (p *producer) rememberSeal(id string) {
	delete(p.unsealed, id)
	if len(p.sealedOrder) == maxSealedKeys {
		delete(p.sealed, p.sealedOrder[0])
		p.sealedOrder = p.sealedOrder[1:]
	}

	p.sealed[id] = true
	p.sealedOrder = append(p.sealedOrder, id)
}

// retain abandons the unsealed keys unless the local instance is among members. The channels must still be open.
func (p *producer) retain(members []viewchange.Instance) {
	if slices.Contains(members, p.self) {
		return
	}

	clear(p.unsealed)
	if len(p.channels.owedConsumers()) > 0 {
		p.dropped = true
	}
}

// checkSent returns ErrUnsent if keyed records are lost when the member stops now.
func (p *producer) checkSent() error {
	if p.dropped {
		return fmt.Errorf("%w: the member was excluded after its last call of Produce or Seal", ErrUnsent)
	}
	if consumers := p.channels.owedConsumers(); len(consumers) > 0 {
		return fmt.Errorf("%w: members %v had not acknowledged them; use Leave to wait for that", ErrUnsent, consumers)
	}
	return nil
}
