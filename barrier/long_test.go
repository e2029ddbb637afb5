//go:build long

package barrier_test

import (
	"testing"

	"github.com/raftdv/dv/barrier"
)

func TestTheMostPartiesPassPhasesAndClose(t *testing.T) {
	inCluster(t, barrier.MaxParties, func(_ *testing.T, c *cluster) {
		var parties []*barrier.Barrier
		for id := range c.peers {
			parties = append(parties, c.open(id))
		}
		c.pass(1, parties...)
		c.pass(2, parties...)

		var closing []<-chan error
		for _, b := range parties {
			closing = append(closing, c.startClose(b))
		}
		c.succeed(closing...)
	})
}
