//go:build long

package shards

import (
	"flag"
	"testing"
	"time"
)

var duration = flag.Duration("duration", 2*time.Minute, "length of the long run")

func TestLongHistoryIsLinearizableUnderFaultsAndMoves(t *testing.T) { testFaults(t, *duration) }
