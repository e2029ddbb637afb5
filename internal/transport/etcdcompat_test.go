package transport_test

import (
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/internal/etcd/compat"
	"github.com/raftdv/dv/internal/transport"
)

func init() {
	transport.WithRafthttp = func(stock *rafthttp.Transport, cfg transport.Config) (rafthttp.Transporter, *transport.Transport) {
		t := compat.New(stock, cfg)
		return t, t.Transport
	}
}
