//go:build e2e && linux

package shm

import (
	"testing"

	"github.com/raftdv/dv/fabric/fabrictest"
)

func TestConformanceOfVariants(t *testing.T) {
	t.Run("sleeping", func(t *testing.T) { fabrictest.Run(t, factory(-1)) })
}

func TestChurnOfSessionsKeepsDeliveryGuarantees(t *testing.T) { fabrictest.RunChurn(t, factory(0)) }
