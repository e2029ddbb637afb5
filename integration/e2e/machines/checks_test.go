//go:build long

package machines

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/raftdv/status"
)

// minClockDistance is the least difference between the wall clocks of any two guests.
const minClockDistance = 2 * time.Hour

// identify waits until g's agent answers, and returns its identity.
func (s *site) identify(t *testing.T, g *guest) identity {
	t.Helper()
	var id identity
	s.await(t, "the agent of "+g.name+" answers", func(ctx context.Context) (err error) {
		id, err = g.identity(ctx)
		return err
	})
	return id
}

// checkSeparate checks that the guests run different kernels, whose clocks are hours apart.
func (s *site) checkSeparate(t *testing.T) {
	var ids []identity
	for _, g := range s.guests {
		id := s.identify(t, g)
		t.Logf("%s has boot ID %s and clock offset %v", g.name, id.BootID, time.Until(id.Clock).Round(time.Minute))

		for i, other := range ids {
			if id.BootID == other.BootID {
				t.Errorf("%s and %s have the same boot ID", g.name, s.guests[i].name)
			}
			distance := id.Clock.Sub(other.Clock).Abs()
			if distance < minClockDistance {
				t.Errorf("the clocks of %s and %s are only %v apart", g.name, s.guests[i].name, distance)
			}
		}
		ids = append(ids, id)
	}
}

// lostWrites returns an error that wraps ledger.ErrLost if g lacks an acknowledged write. It repeats
// reads that fail, but never one that has shown a loss. The load must be stopped.
func (s *site) lostWrites(t *testing.T, g *guest) error {
	t.Helper()
	var lost error
	s.await(t, g.name+" serves all keys", func(ctx context.Context) error {
		err := s.ledger.Verify(ctx, g.client)
		if errors.Is(err, ledger.ErrLost) {
			lost = err
			return nil
		}
		return err
	})
	return lost
}

// checkWrites checks that every member holds all acknowledged writes.
func (s *site) checkWrites(t *testing.T) {
	for _, g := range s.guests {
		if err := s.lostWrites(t, g); err != nil {
			t.Errorf("%s: %v", g.name, err)
		}
	}
	t.Logf("looked for %d acknowledged writes at each member", s.ledger.Writes())
}

// checkHashes checks that all members have the same hash at the first member's current revision.
func (s *site) checkHashes(t *testing.T) {
	var revision int64 // Zero asks for the current revision.
	hashes := make([]uint32, len(s.guests))
	for i, g := range s.guests {
		s.await(t, g.name+" reports its hash", func(ctx context.Context) error {
			resp, err := g.client.HashKV(ctx, g.clientURL, revision)
			if err != nil {
				return err
			}
			revision = resp.HashRevision
			hashes[i] = resp.Hash
			return nil
		})

		if hashes[i] != hashes[0] {
			t.Errorf("at revision %d, %s has hash %x, but %s has %x", revision, g.name, hashes[i], s.guests[0].name, hashes[0])
		}
	}
}

// awaitUDP waits until every member reaches all others over UDP.
func (s *site) awaitUDP(t *testing.T) {
	s.await(t, "all links use UDP", func(ctx context.Context) error {
		for _, g := range s.guests {
			if err := s.usesUDP(ctx, g); err != nil {
				return fmt.Errorf("%s: %w", g.name, err)
			}
		}
		return nil
	})
}

func (s *site) usesUDP(ctx context.Context, g *guest) error {
	var states []status.Member
	if err := request(ctx, http.MethodGet, g.clientURL+status.DebugPath, &states); err != nil {
		return err
	}
	if len(states) != 1 || len(states[0].Peers) != len(s.guests)-1 {
		return errors.New("the transport does not know all peers")
	}

	for _, peer := range states[0].Peers {
		if peer.Route != "udp" {
			return fmt.Errorf("the route to %v is %q", peer.Member, peer.Route)
		}
	}
	return nil
}

// checkNobodyAccused checks the members' logs for findings. It tolerates the suspicion "missing",
// because an emulated member that is starved of CPU signs late.
func (s *site) checkNobodyAccused(t *testing.T) {
	for _, g := range s.guests {
		text, err := os.ReadFile(g.log.Name())
		check(t, err)
		if len(text) == 0 {
			t.Errorf("the log of %s is empty", g.name)
		}

		for _, line := range cluster.Findings(text) {
			if strings.Contains(line, "suspicion (missing)") {
				t.Logf("%s suspects a late member: %s", g.name, line)
			} else {
				t.Errorf("%s accuses a member: %s", g.name, line)
			}
		}
	}
}
