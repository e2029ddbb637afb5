//go:build e2e

package onesided

import (
	"testing"

	"github.com/raftdv/dv/fabric/fabrictest"
)

func TestConformanceOfVariants(t *testing.T) {
	t.Run("spinning", func(t *testing.T) { fabrictest.Run(t, factory(variant{})) })
	t.Run("small slots", func(t *testing.T) { fabrictest.Run(t, factory(variant{slot: minSlot})) })
}

func TestChurnOfSessionsKeepsDeliveryGuarantees(t *testing.T) {
	fabrictest.RunChurn(t, factory(variant{slot: minSlot}))
}
