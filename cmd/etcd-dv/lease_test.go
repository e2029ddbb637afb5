package main

import (
	"testing"

	"github.com/raftdv/dv/integration/cluster"
)

// TestLeasesOfANewLeader: with fast elections the leader before may renew leases for two more election timeouts. So they
// count from then, also if they are renewed here meanwhile.
func TestLeasesOfANewLeader(t *testing.T) {
	const ttl, electionTimeout = 100, 50 // seconds
	binary, err := cluster.Build(t.Context(), cluster.EtcdDV)
	if err != nil {
		t.Fatal(err)
	}
	for flag, extended := range map[string]bool{"--election-timeout=50000": true, "--dv-elections=off": false, "--dv-mode=off": false} {
		t.Run(flag, func(t *testing.T) {
			t.Parallel()
			c, err := cluster.New(t.Context(), cluster.Config{Binary: binary, Args: []string{flag}})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			cli, err := c.Client()
			if err != nil {
				t.Fatal(err)
			}
			defer cli.Close()
			lease, err := cli.Grant(t.Context(), ttl) // it is applied after the election
			if err != nil {
				t.Fatal(err)
			}
			if _, err := cli.KeepAliveOnce(t.Context(), lease.ID); err != nil {
				t.Fatal(err)
			}
			left, err := cli.TimeToLive(t.Context(), lease.ID)
			if err != nil {
				t.Fatal(err)
			}
			if extended && left.TTL <= ttl+electionTimeout || !extended && left.TTL > ttl {
				t.Errorf("%d s are left of %d", left.TTL, ttl)
			}
		})
	}
}
