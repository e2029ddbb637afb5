package hooks

import (
	"fmt"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/internal/etcd/process"
)

// Transport is the interface that the etcd server requires of its peer transport. The server
// asserts Pausable without a check, and its tests call CutPeer and MendPeer.
type Transport interface {
	rafthttp.Transporter
	rafthttp.Pausable
	CutPeer(types.ID)
	MendPeer(types.ID)
}

var _ Transport = (*rafthttp.Transport)(nil)

// New returns the transport that the server must start and use, and gives the server's [Member] the
// settings that are now in force. stock is the server's configured but unstarted rafthttp transport.
// If the settings are invalid, the Start method of the result returns the error, because the server
// cannot handle an error here.
func New(server Server, stock *rafthttp.Transport) Transport {
	s, err := process.Current()
	if err != nil {
		return failedTransport{Transport: stock, err: fmt.Errorf("invalid raftdv settings in the environment: %w", err)}
	}

	// New is the only hook that runs in this mode. The Member stays zero.
	if s.Off {
		stock.Logger.Info("raftdv: peer traffic uses rafthttp",
			zap.String("mode", "off"), zap.String("member", server.Config().Name))
		return injectFaults(stock, stock.ID)
	}

	if s.Disabled != "" {
		stock.Logger.Info("raftdv: features are disabled", zap.String("features", s.Disabled))
	}

	m := server.DVMember()
	m.init(server, s, stock)
	return injectFaults(m.transport, stock.ID)
}

// A failedTransport is a transport whose Start method returns err.
type failedTransport struct {
	*rafthttp.Transport
	err error
}

func (r failedTransport) Start() error { return r.err }
