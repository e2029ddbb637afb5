package ordered

import (
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// serviceConfig configures a service. All fields but url are required.
type serviceConfig struct {
	mode         mode
	url          string        // of the local member
	blockSize    int           // at most maxBlock
	segmentBytes int           // size at which a segment of the backlog is written to disk
	maxBacklog   int64         // see Config.MaxBacklog
	maxHistory   int64         // see Config.MaxHistory
	timeout      time.Duration // see Config.TransferTimeout
}

// A local is what all parts of a service share: the local member's place in the order, the time, and the
// means to produce output. It knows none of the parts.
type local struct {
	cfg      serviceConfig
	endpoint *endpoint.Endpoint
	now      endpoint.Instant
	out      serviceOutput
	files    spoolFiles
	failure  error // why the member cannot continue; the caller must then stop it

	// view is the last view that the service has processed, and self is the local instance in it.
	// Both are zero while the local member is in no view.
	view *viewchange.View
	self viewchange.Instance
	last version // of the latest entry that the endpoint has delivered
}

func newLocal(cfg serviceConfig, e *endpoint.Endpoint) *local {
	l := &local{cfg: cfg, endpoint: e}
	l.files = spoolFiles{out: &l.out, shared: map[string]int{}}
	return l
}

// setView records a view change.
func (l *local) setView(in *viewchange.Installed) {
	l.view = nil
	l.self = viewchange.Instance{}
	if in.Member {
		l.view = in.View
		l.self = in.View.Members[l.rank(l.endpoint.Config().Self)]
	}
}

// rank returns the index of a member in the view, or -1.
func (l *local) rank(id fabric.MemberID) int {
	return slices.IndexFunc(l.view.Members, func(m viewchange.Instance) bool { return m.Member == id })
}

// presentSince reports whether one instance of a member has belonged to all views from the one with
// the given number to the current one.
func (l *local) presentSince(id fabric.MemberID, view uint64) bool {
	i := l.rank(id)
	return i >= 0 && l.view.Since[i] <= view
}

// order sends an agreed control message, and reports whether that was possible.
func (l *local) order(c control) bool {
	_, ok := l.orderAs(fabric.ClassAgreed, c)
	return ok
}

func (l *local) orderAs(class fabric.Class, c control) (seq uint64, ok bool) {
	// The endpoint may have installed a view that the service has not processed yet.
	if l.view != l.endpoint.View() || !l.endpoint.ViewChange().CanSend() {
		return 0, false
	}

	c.mode = l.cfg.mode
	seq, err := l.endpoint.SendWhileFull(l.now, class, appendControl(nil, &c))
	return seq, err == nil
}

// blame reports a message that violates the protocol, unless its origin may be forged.
func (l *local) blame(e *event, err error) {
	if !e.Relayed {
		l.endpoint.Blame(e.From.Member, err)
	}
}

func (l *local) warn(format string, args ...any) {
	l.out.warnings = append(l.out.warnings, fmt.Errorf("ordered: "+format, args...))
}

// fail records that the member cannot continue without a gap in its events.
func (l *local) fail(err error) {
	if l.failure == nil {
		l.failure = err
	}
}
