package hooks

import (
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"github.com/raftdv/dv/internal/etcd/claim"
)

// LockServer returns the service that replaces stock, which is etcd's own and uses the client c. A canceled call of
// its Lock does not release the lock that another call with the same lease has acquired.
func LockServer(stock v3lockpb.LockServer, c *clientv3.Client) v3lockpb.LockServer {
	return claim.LockServer{LockServer: stock, Client: c}
}

// ElectionServer is like [LockServer], for Campaign.
func ElectionServer(stock v3electionpb.ElectionServer, c *clientv3.Client) v3electionpb.ElectionServer {
	return claim.ElectionServer{ElectionServer: stock, Client: c}
}
