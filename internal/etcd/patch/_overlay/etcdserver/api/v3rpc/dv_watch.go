package v3rpc

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	dvhooks "github.com/raftdv/dv/raftdv/etcdhook/hooks"
)

// A dvWatchServer is etcd's watch service with streams that end instead of sending wrong data. It also serves
// the clients of an embedding program, which pass no interceptor.
type dvWatchServer struct {
	pb.WatchServer
	member *dvhooks.Member
}

func (ws dvWatchServer) Watch(stream pb.Watch_WatchServer) error {
	return ws.member.ServeWatch(stream, ws.WatchServer.Watch)
}
