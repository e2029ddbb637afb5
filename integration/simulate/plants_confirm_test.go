package simulate

import (
	"time"

	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// confirmPlants are injected bugs that let a deposed leader be confirmed as the current one.
var confirmPlants = []plant{
	{
		check:   checkL1,
		name:    "lease entries are written while the old leader may still be confirmed",
		members: 3,
		put:     onLeases(func(e memberEngine) memberEngine { return unfenced{memberEngine: e} }),
	},
	{
		check:   checkL1,
		name:    "leadership is confirmed from expired acknowledgements",
		members: 3,
		put:     onLeases(func(e memberEngine) memberEngine { return overconfident{memberEngine: e} }),
	},
}

func onLeases(wrap func(memberEngine) memberEngine) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.Confirm = true
		cfg.Elections = election.On
		cfg.hooks.engine = func(_ *node, e memberEngine) memberEngine { return wrap(e) }

		cfg.hooks.schedule = func([]Fault) (faults []Fault) {
			for i := range 8 {
				at := time.Duration(4+4*i) * time.Second
				faults = append(faults, Fault{
					Number: i,
					Kind:   []string{"transfer", "split", "pause-leader"}[i%3],
					At:     at,
					For:    time.Second,
				})
			}
			return faults
		}
	}
}

// unfenced is an engine that lets a new leader write lease entries at once.
type unfenced struct{ memberEngine }

func (u unfenced) Fence(now endpoint.Instant, term uint64) time.Duration {
	u.memberEngine.Fence(now, term)
	return 0
}

// overconfident is an engine that confirms its leadership from acknowledgements that are a second too old.
type overconfident struct{ memberEngine }

func (o overconfident) Confirm(now endpoint.Instant, since time.Duration, fresh bool) engine.ConfirmResult {
	return o.memberEngine.Confirm(now, max(0, since-time.Second), fresh)
}
