package engine

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

func TestPeerWithoutProofReceivesRows(t *testing.T) {
	p := newTestEngine(t, 1, arbitrated, 2)
	p.Handshake(p.now(), 2, 0, Features{}) // The peer has run stock etcd so far.
	p.Announced(p.now(), 2, 1)
	p.published()

	p.outbox.broadcast = true
	if _, to := p.published(); len(to[udp]) != 1 {
		t.Errorf("the row went to %v, want the peer", to)
	}
}

func TestOnlyStrictLeaderSignsForPeerWithoutProof(t *testing.T) {
	for _, strict := range []bool{false, true} {
		p := newTestEngine(t, 1, func(c *Config) {
			c.Audit = true
			c.Strict = strict
			c.SignEntries = newTestSigner(t, 1).SignEntries
		}, 2)
		p.Announced(p.now(), 2, 2)

		frames := p.Send(p.now(), []*raftpb.Message{appendWithTerms(1, 2, claimedTerm)}, nil)
		if isSigned := len(frames[0].M.Context) > 0; isSigned != strict {
			t.Errorf("strict = %v, but signed = %v", strict, isSigned)
		}
	}
}
