//go:build long

package scenario

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// distantRTT is the round-trip time between members, which is typical of different regions.
const distantRTT = 50 * time.Millisecond

// No acknowledged write is lost and the history is linearizable (invariant T1) when distant members
// use early commit over UDP while leaders are killed and replaced.
func TestDistantMembersStayLinearizableWithEarlyCommit(t *testing.T) {
	testenv.Require(t, testenv.TUN()...)
	dv := build(t, cluster.EtcdDV)
	network, err := netns.NewEmulated(t.Context(), clusterSize)
	must(t, err)
	t.Cleanup(func() {
		if err := network.Close(); err != nil {
			t.Error(err)
		}
	})
	network.Set(netns.Shape{Delay: distantRTT / 2})
	s := startEarlyCommit(t, cluster.Config{Binary: dv, Placement: network.Placement}, 2*time.Second)
	s.step("renewals", s.checkRenewalLatency)
	s.step("snapshots", s.checkSnapshots)
	for range 5 {
		s.step("leases", s.checkLeases)
		s.step("transfer leadership", s.transferLeadership)
		s.step("kill the leader", s.killLeader)
	}
	if got := s.routes(dv); got.Fabric != allRoutes {
		t.Errorf("%d peer connections use the raftdv transport, want %d: %+v", got.Fabric, allRoutes, got)
	}
	s.finishEarlyCommit()
}

// checkRenewalLatency verifies that lease renewals take no longer than in stock etcd while a follower grants and
// revokes other leases: no round trip at the leader, and one at a follower. etcd serves the renewals of a client one at
// a time, so an additional round trip would let its leases expire.
func (s *loadedCluster) checkRenewalLatency(ctx context.Context) error {
	atLeader, atFollower := s.roleClients(ctx)
	renewed, err := atFollower.Grant(ctx, leaseTTL)
	if err != nil {
		return err
	}
	var churn sync.WaitGroup
	defer churn.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for range 8 {
		churn.Go(func() {
			for ctx.Err() == nil {
				lease, err := atFollower.Grant(ctx, leaseTTL)
				if err == nil {
					_, err = atFollower.Revoke(ctx, lease.ID)
				}
				if err != nil && ctx.Err() == nil {
					s.Error(err)
					return
				}
			}
		})
	}
	var errs []error
	for roundTrips, client := range []*clientv3.Client{atLeader, atFollower} {
		const renewals = 100
		begin := time.Now()
		for range renewals {
			if _, err := client.KeepAliveOnce(ctx, renewed.ID); err != nil {
				return err
			}
		}
		took, limit := time.Since(begin)/renewals, time.Duration(roundTrips)*distantRTT+distantRTT/4
		s.Logf("a renewal that needs %d round trips took %v", roundTrips, took)
		if took > limit {
			errs = append(errs, fmt.Errorf("a renewal that needs %d round trips took %v, want at most %v", roundTrips, took, limit))
		}
	}
	return errors.Join(errs...)
}

// checkSnapshots verifies that a snapshot of the leader contains a change that a follower has just acknowledged.
func (s *loadedCluster) checkSnapshots(ctx context.Context) error {
	atLeader, atFollower := s.roleClients(ctx)
	for range 5 {
		// Use a lease as the change, because the checkers would reject a put that is not in the
		// history.
		lease, err := atFollower.Grant(ctx, leaseTTL)
		if err != nil {
			return err
		}
		snapshot, err := atLeader.SnapshotWithVersion(ctx)
		if err != nil {
			return err
		}
		data, err := io.ReadAll(snapshot.Snapshot)
		if err = errors.Join(err, snapshot.Snapshot.Close()); err != nil {
			return err
		}
		if !bytes.Contains(data, binary.BigEndian.AppendUint64(nil, uint64(lease.ID))) {
			return fmt.Errorf("the leader's snapshot does not contain lease %x", lease.ID)
		}
	}
	return nil
}
