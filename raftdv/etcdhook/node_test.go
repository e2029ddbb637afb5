package etcdhook

import (
	"testing"

	"go.etcd.io/raft/v3"
)

func TestLimitInflightStaysBelowTheBacklogOfTheTransport(t *testing.T) {
	const backlogBytes = 64 << 20

	cfg := &raft.Config{MaxSizePerMsg: 1 << 20}
	LimitInflight(cfg)

	// To raft, 0 means no limit.
	if got := cfg.MaxInflightBytes; got == 0 || got >= backlogBytes {
		t.Errorf("MaxInflightBytes = %d, want a limit below %d", got, backlogBytes)
	}
}
