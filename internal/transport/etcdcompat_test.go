package transport_test

import (
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/internal/transport/etcdcompat"
)

func init() {
	transport.WithRafthttp = func(stock *rafthttp.Transport, cfg transport.Config) (rafthttp.Transporter, *transport.Transport) {
		t := etcdcompat.New(stock, cfg)
		return t, t.Transport
	}
}
