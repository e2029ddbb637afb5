package ordered

import (
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// saveRetry is the delay before a failed write of the view state is retried.
const saveRetry = time.Second

// writeVotes writes the view state to disk, one version at a time, and retries failed writes.
func (g *Group) writeVotes() {
	for {
		var b []byte
		select {
		case b = <-g.saves:
		case <-g.stop:
			return
		}

		for {
			err := g.dir.writeVotes(b)
			g.loop.post(func(now endpoint.Instant) { g.votesWritten(now, err) })
			if err == nil {
				break
			}

			if !chans.AwaitUnless(g.stop, time.After(saveRetry)) {
				return
			}
		}
	}
}

func (g *Group) votesWritten(now endpoint.Instant, err error) {
	g.stateMu.Lock()
	g.state.SaveError = err
	g.stateMu.Unlock()

	if err != nil {
		g.log.Error("failed to write membership state to disk; "+
			"this member cannot vote on membership changes and will be excluded from the group",
			"error", err, "retry_in", saveRetry)
		return
	}
	g.endpoint.Saved(now)
}

// writeLog writes the log of a durable group. A failed write is not retried, because the system may
// have dropped the data that it could not sync.
func (g *Group) writeLog() {
	for {
		select {
		case w := <-g.logWrites:
			err := g.dir.appendLog(w)
			g.loop.post(func(endpoint.Instant) { g.service.replica.logWritten(err) })
		case <-g.stop:
			return
		}
	}
}
