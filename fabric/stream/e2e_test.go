//go:build e2e

package stream

import (
	"testing"

	"github.com/raftdv/dv/fabric/fabrictest"
)

func TestConformanceOfVariants(t *testing.T) {
	for _, n := range []network{
		{name: "unix", family: "unix", relayed: true},
		{name: "tls", family: "tcp", tls: true, relayed: true},
	} {
		t.Run(n.name, func(t *testing.T) { fabrictest.Run(t, factory(n)) })
	}
}

func TestChurnFromRepeatedReconnectsDoesNotBreakDelivery(t *testing.T) {
	fabrictest.RunChurn(t, factory(network{name: "tcp", family: "tcp"}))
}
