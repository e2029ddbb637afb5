package etcdhook

import (
	"testing"

	"go.etcd.io/raft/v3"
)

func TestRaftLimitsSuitABurstOfLargeEntries(t *testing.T) {
	const burst = 60 << 20

	cfg := &raft.Config{MaxSizePerMsg: 1 << 20}
	SetRaftLimits(cfg)

	// To raft, 0 means no limit on the first, and MaxSizePerMsg for the second.
	if cfg.MaxInflightBytes < burst || cfg.MaxCommittedSizePerReady < burst {
		t.Errorf("MaxInflightBytes = %d and MaxCommittedSizePerReady = %d, want limits of at least %d",
			cfg.MaxInflightBytes, cfg.MaxCommittedSizePerReady, burst)
	}
}
