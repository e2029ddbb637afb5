package simulate

import (
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/health"
)

var healthPlants = []plant{{
	check:   checkHealth,
	name:    "the applied index is reported one too low",
	members: 3,
	put: func(cfg *Config) {
		cfg.Options = engine.Defaults()
		cfg.hooks.health = func(local *health.Local) { local.Committed = local.Applied + 1 }
	},
}}

func TestLeaderWithSlowDiskTransfersUnlessThatIsDisabled(t *testing.T) {
	for name, transfers := range map[string]bool{"default": true, "disabled": false} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Seed: 1, Options: engine.Defaults()}
			cfg.LeaderTransfer = transfers
			c := clusterOf(t, cfg)
			c.clients.start()
			c.net.Advance(4 * time.Second)

			slow := c.leader()
			slow.disk.delay = 2 * health.SlowSync
			c.net.Advance(8 * time.Second)

			if moved := c.leader() != slow; moved != transfers {
				t.Errorf("leadership has moved: %v, want %v", moved, transfers)
			}
			if c.report.Failed() {
				t.Error(c.report.Failures)
			}
		})
	}
}
