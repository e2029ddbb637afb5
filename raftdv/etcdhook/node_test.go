package etcdhook

import (
	"testing"

	"go.etcd.io/raft/v3"
)

func TestStartNodeLimitsBytesInFlightUnlessModeIsOff(t *testing.T) {
	const backlogBytes = 64 << 20

	for _, mode := range []Mode{ModeAuto, ModeOff} {
		reset(t)
		if err := Configure(Settings{Mode: mode}); err != nil {
			t.Fatal(err)
		}

		cfg := &raft.Config{
			ID:              1,
			ElectionTick:    10,
			HeartbeatTick:   1,
			Storage:         raft.NewMemoryStorage(),
			MaxSizePerMsg:   1 << 20,
			MaxInflightMsgs: 512,
		}
		StartNode(cfg, nil).Raft().Stop()

		// Raft replaces a limit of 0 with the largest integer.
		limited := cfg.MaxInflightBytes < backlogBytes
		if want := mode != ModeOff; limited != want {
			t.Errorf("in mode %s, MaxInflightBytes = %d; want a limit: %v", mode, cfg.MaxInflightBytes, want)
		}
	}
}
