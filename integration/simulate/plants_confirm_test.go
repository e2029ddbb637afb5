package simulate

import (
	"time"

	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// confirmPlants are injected bugs that let a deposed leader be confirmed as the current one.
var confirmPlants = []plant{
	{checkL1, "lease entries are written while the old leader may still be confirmed", 3, onLeases(func(e memberEngine) memberEngine { return unfenced{e} })},
	{checkL1, "leadership is confirmed from expired acknowledgements", 3, onLeases(func(e memberEngine) memberEngine { return overconfident{e} })},
}

func onLeases(wrap func(memberEngine) memberEngine) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.Confirm, cfg.Elections = true, election.On
		cfg.hooks.engine = func(_ *node, e memberEngine) memberEngine { return wrap(e) }
		cfg.hooks.schedule = func([]Fault) (faults []Fault) {
			for i := range 8 {
				at := time.Duration(4+4*i) * time.Second
				faults = append(faults, Fault{i, []string{"transfer", "split", "pause-leader"}[i%3], at, time.Second})
			}
			return faults
		}
	}
}

type unfenced struct{ memberEngine }

func (u unfenced) Fence(now endpoint.Instant, term uint64) time.Duration {
	u.memberEngine.Fence(now, term)
	return 0
}

type overconfident struct{ memberEngine }

func (o overconfident) Confirm(now endpoint.Instant, since time.Duration, fresh bool) engine.ConfirmResult {
	return o.memberEngine.Confirm(now, max(0, since-time.Second), fresh)
}
