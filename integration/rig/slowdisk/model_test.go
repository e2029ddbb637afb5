package slowdisk

import (
	"testing"
	"time"
)

func TestParseModelAcceptsOnlyKnownKindsWithDelay(t *testing.T) {
	for text, want := range map[string]Model{"sync:3ms": {Sync, 3 * time.Millisecond}, "block:0s": {Block, 0}} {
		if got, err := ParseModel(text); err != nil || got != want || got.String() != text {
			t.Errorf("ParseModel(%q) = %v, %v, want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "sync", "sync:3", "block:-1ms", "tape:1s"} {
		if got, err := ParseModel(text); err == nil {
			t.Errorf("ParseModel(%q) = %v, want an error", text, got)
		}
	}
}

func TestConcurrentWritesShareBandwidthButNotDelay(t *testing.T) {
	m := medium{delay: time.Millisecond}
	least, most := time.Hour, time.Duration(0)
	for i := 1; i <= 1000; i++ {
		delay := m.schedule(0, 1000) - time.Duration(i)*4*time.Microsecond
		least, most = min(least, delay), max(most, delay)
	}
	if least.Round(50*time.Microsecond) != 800*time.Microsecond || most.Round(50*time.Microsecond) != 1200*time.Microsecond {
		t.Errorf("the delays after the transfer range from %v to %v, want 800µs to 1.2ms", least, most)
	}
}
