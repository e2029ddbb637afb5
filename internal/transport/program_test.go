package transport

import (
	"testing"

	"github.com/raftdv/dv/internal/dev/poll"
)

// Step can mark a peer just after its handshake, so no further handshake clears the mark.
func TestRespondingPeerDoesNotStayPlain(t *testing.T) {
	nodes := startNodes(t, nodeOptions{}, nodeOptions{})
	p := nodes[0].dv.peer(nodes[1].id)
	poll.Until(t, "both members have dialed", func() bool {
		return p.responds() && nodes[1].dv.peer(nodes[0].id).responds()
	})

	p.plain.Store(true)
	poll.Until(t, "the peer has its features again", func() bool { return p.isIntroduced() })
}
