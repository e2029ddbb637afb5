//go:build e2e

package mesh

import (
	"testing"

	"github.com/raftdv/dv/fabric/fabrictest"
)

func TestConformanceOfVariants(t *testing.T) {
	t.Run("tls", func(t *testing.T) { fabrictest.Run(t, factory(true)) })
}
