package udp

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/fabric"
)

func TestProtocolViolationIsReportedToHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil)
		p.exchange(t, "before")
		p.a.mu.Lock()
		pe := p.a.known[idB]
		p.a.mu.Unlock()
		pe.mu.Lock()
		// Make port a violate the protocol by skipping five sequence numbers.
		pe.link.out[fabric.LaneControl].link += 5
		pe.mu.Unlock()
		if err := p.a.Send([]fabric.Outgoing{frameTo(idB, fabric.LaneControl, "x", 0)}); err != nil {
			t.Fatal(err)
		}
		p.hb.await(t, "b has ended the session", func() bool { return !p.b.Stats(nil)[0].Up })
		p.hb.await(t, "b's handler sees the protocol error", func() bool {
			return !p.hb.isUp() && errors.Is(p.hb.links[len(p.hb.links)-1].Err, errProtocol)
		})
	})
}
