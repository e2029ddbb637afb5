//go:build patched

package main

import (
	"reflect"
	"testing"

	"github.com/coreos/go-semver/semver"
	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// The epoch depends on this count, so it must be the same after a restart.
func TestMembershipCountsRemovedMembers(t *testing.T) {
	b, _, _ := openBackend(t, etcdhook.Settings{})
	open := func() *membership.RaftCluster {
		c := membership.NewCluster(zap.NewNop())
		c.SetBackend(schema.NewMembershipBackend(zap.NewNop(), b))
		c.Recover(func(*zap.Logger, *semver.Version) {})
		return c
	}

	running := open()
	for id := range types.ID(5) {
		running.AddMember(&membership.Member{ID: id + 1}, membership.ApplyBoth)
	}
	running.RemoveMember(2, membership.ApplyBoth)
	running.RemoveMember(4, membership.ApplyBoth)
	b.ForceCommit()

	for name, c := range map[string]*membership.RaftCluster{"running": running, "restarted": open()} {
		members, removed := c.DVMembership()
		if len(members) != 3 || removed != 2 || !reflect.DeepEqual(members, c.Members()) {
			t.Errorf("%s: got %v and %d removed, want etcd's own list of 3 and 2 removed", name, members, removed)
		}
	}
}
