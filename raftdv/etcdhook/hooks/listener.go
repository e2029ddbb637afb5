package hooks

import (
	"net"

	"github.com/raftdv/dv/internal/etcd/shutdown"
)

// ClientListener wraps a listener for clients. Its Close also closes the connections that have sent nothing
// yet, for which a shutdown would otherwise wait. Its connections tell the transport how much they receive.
func (m *Member) ClientListener(l net.Listener) net.Listener {
	if m.isZero() {
		return shutdown.CloseSilent(l, func(int) {})
	}
	return shutdown.CloseSilent(l, m.transport.ReceivedFromClient)
}
