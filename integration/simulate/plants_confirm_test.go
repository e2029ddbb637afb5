package simulate

import (
	"time"

	"github.com/raftdv/dv/internal/election"
	shipped "github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
)

// confirmPlants break the confirmation of leaders.
var confirmPlants = []plant{
	{checkL1, "fenced entries do not wait for promises", 3, onLeases(func(e engine) engine { return unfenced{e} })},
	{checkL1, "a confirmation outlasts its promises", 3, onLeases(func(e engine) engine { return overconfident{e} })},
}

func onLeases(wrap func(engine) engine) func(cfg *Config) {
	return func(cfg *Config) {
		cfg.Leases, cfg.Elections = true, election.On
		cfg.hooks.engine = func(_ *node, e engine) engine { return wrap(e) }
		cfg.hooks.schedule = func([]Fault) (faults []Fault) {
			for i := range 8 {
				at := time.Duration(4+4*i) * time.Second
				faults = append(faults, Fault{i, []string{"transfer", "split", "pause-leader"}[i%3], at, time.Second})
			}
			return faults
		}
	}
}

type unfenced struct{ engine }

func (u unfenced) Fence(now ordered.Instant, term uint64) time.Duration {
	u.engine.Fence(now, term)
	return 0
}

type overconfident struct{ engine }

func (o overconfident) Confirm(now ordered.Instant, since time.Duration, fresh bool) shipped.ConfirmResult {
	return o.engine.Confirm(now, max(0, since-time.Second), fresh)
}
