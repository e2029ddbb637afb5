package transport

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/metrics"
)

// env holds the identity, configuration and lifetime that all components of a transport share.
// Start fills it in before it starts any goroutine. Only events changes afterwards.
type env struct {
	cfg          Config // with defaults applied
	lg           *slog.Logger
	localID      types.ID
	incarnation  uint64
	started      time.Time
	raft         Raft
	metrics      *metrics.Transport
	fallback     Fallback // never nil
	fallbackInfo FallbackInfo
	events       eventLog

	ctx    context.Context // canceled by Stop
	cancel context.CancelFunc
	wg     sync.WaitGroup // the goroutines that Stop waits for
}

// self returns this member's ID in the type that fabrics use.
func (e *env) self() fabric.MemberID { return fabric.MemberID(e.localID) }

// inEtcd reports whether the transport runs in etcd's peer server.
func (e *env) inEtcd() bool { return e.fallbackInfo.Server != nil }

// readTimeout returns how long a peer may be silent before it counts as inactive.
func (e *env) readTimeout() time.Duration {
	if e.inEtcd() {
		return e.fallbackInfo.Server.ReadTimeout
	}
	return network.DefaultReadTimeout
}

// idField returns the log field that identifies this member.
func (e *env) idField() slog.Attr {
	return slog.String("local-member-id", fabric.MemberID(e.localID).String())
}

// newSignal returns a channel for use with signal.
func newSignal() chan struct{} { return make(chan struct{}, 1) }

// errorField returns a log field for err, which is omitted if err is nil.
func errorField(key string, err error) slog.Attr {
	if err == nil {
		return slog.Attr{}
	}
	return slog.Any(key, err)
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
