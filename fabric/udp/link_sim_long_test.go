//go:build long && !race

package udp

import "testing"

func TestSimulationWithManySeeds(t *testing.T) { simulate(t, 100) }
