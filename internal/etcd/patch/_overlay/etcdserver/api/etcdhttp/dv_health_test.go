package etcdhttp

import "github.com/raftdv/dv/raftdv/etcdhook"

// DVMember keeps the fake server of etcd's own tests a ServerHealth.
func (*fakeHealthServer) DVMember() *etcdhook.Member { return new(etcdhook.Member) }
