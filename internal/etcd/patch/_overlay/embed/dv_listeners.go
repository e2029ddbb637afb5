package embed

import (
	"net/http"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// dvDescribeListeners tells the member how it listens for peers and for clients. mux has the pages that the client
// listeners serve, of which the member may serve some before it is ready.
func (e *Etcd) dvDescribeListeners(mux *http.ServeMux) {
	member := e.Server.DVMember()
	member.ListensForPeers(e.cfg.ListenPeerUrls)

	forClients := slices.Concat(e.cfg.ListenClientUrls, e.cfg.ListenClientHttpUrls, e.cfg.ListenMetricsUrls)
	member.WatchCertificates(e.cfg.ClientTLSInfo, forClients, e.cfg.ListenPeerUrls)

	splitHTTP := len(e.cfg.ListenClientHttpUrls) > 0
	pages := createAccessController(e.cfg.logger, e.Server, mux)
	for _, sctx := range e.sctxs {
		if onlyGRPC := splitHTTP && !sctx.httpOnly; onlyGRPC {
			continue
		}

		var info *transport.TLSInfo
		if sctx.secure {
			info = &e.cfg.ClientTLSInfo
		}
		sctx.l = member.UnreadyListener(sctx.l, pages, sctx.insecure, info)
	}
}
