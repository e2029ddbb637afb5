package hooks

import (
	"crypto/tls"
	"net"
	"net/http"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/internal/etcd/compat"
	"github.com/raftdv/dv/internal/etcd/shutdown"
	"github.com/raftdv/dv/internal/etcd/unready"
	"github.com/raftdv/dv/raftdv/status"
)

// ClientListener wraps a listener for clients. Its Close also closes the connections that have sent nothing
// yet, for which a shutdown would otherwise wait. Its connections tell the transport how much they receive.
func (m *Member) ClientListener(l net.Listener) net.Listener {
	if m.isZero() {
		return shutdown.CloseSilent(l, func(int) {})
	}
	return shutdown.CloseSilent(l, m.transport.ReceivedFromClient)
}

// UnreadyListener wraps a listener for clients before the server is ready. If a disk rollback may be what keeps the
// member without a leader, the listener serves the metrics and the debug page, which pages must have. plain is set if
// it serves requests without TLS, and info is nil unless it serves them with TLS.
func (m *Member) UnreadyListener(l net.Listener, pages http.Handler, plain bool, info *transport.TLSInfo) net.Listener {
	cfg := unready.Config{
		Wanted:   m.mayLackVote,
		Ready:    m.server.ReadyNotify(),
		Stopping: m.server.StoppingNotify(),
		Paths:    []string{"/metrics", status.DebugPath},
		Handler:  pages,
		Plain:    plain,
	}
	if info != nil {
		cfg.TLS = func() (*tls.Config, error) { return compat.ServerTLS(*info) }
	}
	return unready.Listen(l, cfg)
}

// mayLackVote reports whether there is no leader, and this member or a peer has not recovered from a disk rollback.
func (m *Member) mayLackVote() bool {
	isUnrecovered := func(r status.Rollback) bool { return !r.Recovered }
	return m.server.Lead() == 0 && slices.ContainsFunc(m.transport.State().Rollbacks, isUnrecovered)
}
