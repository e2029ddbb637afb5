package replica

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/retention"
)

// copies provides the snapshots from which other members and backups read the state. That is the current snapshot if
// it has a state and is recent enough. Otherwise the applier is asked to save one, which all readers then share.
//
// The log of a DurableMachine continues a checkpoint, so its copy is a spool: a snapshot that no record names. Reading
// from a file, a slow receiver holds no transaction of the machine. A spool is removed once nobody has opened it for
// Config.CatchUpTimeout.
//
// The methods are safe for concurrent use.
type copies struct {
	disk     Disk
	logger   *slog.Logger
	remove   func(names ...string)
	lifetime time.Duration // of a spool
	asked    chan struct{} // signaled when a reader begins to wait

	mu      sync.Mutex // guards the fields below, and is held to open a file
	current snapshot
	damaged bool // current has turned out to be unreadable
	spool   snapshot
	expiry  *time.Timer // of the spool
	next    *pendingCopy
}

// A pendingCopy is the next Save to end, for which readers wait.
type pendingCopy struct {
	readers int
	done    chan struct{} // closed when err is set
	err     error
}

func (c *copies) init(cfg *Config, remove func(...string)) {
	c.disk = cfg.Disk
	c.logger = cfg.logger()
	c.remove = remove
	c.lifetime = cmp.Or(cfg.CatchUpTimeout, retention.DefaultSilence)
	c.asked = make(chan struct{}, 1)
	c.next = &pendingCopy{done: make(chan struct{})}
}

// open returns a copy whose index is at least least. It fails if a Save fails while it waits.
func (c *copies) open(ctx context.Context, least uint64) (*snapshotReader, error) {
	for {
		r, next := c.openOrAsk(ctx, least)
		if r != nil {
			return r, nil
		}

		if !chans.Await(ctx, next.done) {
			c.mu.Lock()
			defer c.mu.Unlock()
			next.readers--
			return nil, ctx.Err()
		}
		if next.err != nil {
			return nil, next.err
		}
	}
}

func (c *copies) openOrAsk(ctx context.Context, least uint64) (*snapshotReader, *pendingCopy) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, s := range []snapshot{c.spool, c.current} {
		if !s.hasState || s.index() < least {
			continue
		}

		r, err := openSnapshot(ctx, c.disk, s.id)
		if err != nil {
			c.distrust(s.id, err)
			continue
		}
		r.report = func(err error) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.distrust(s.id, err)
		}

		if s.id == c.spool.id {
			c.expiry.Reset(c.lifetime)
		}
		return r, nil
	}

	c.next.readers++
	chans.Signal(c.asked)
	return nil, c.next
}

// distrust makes readers wait for another Save instead of the unreadable snapshot id. The caller must hold mu.
func (c *copies) distrust(id uint64, err error) {
	switch id {
	case c.spool.id:
		c.dropSpool()
	case c.current.id:
		// The next start would need this one, so it is replaced even if no reader returns.
		c.current = snapshot{}
		c.damaged = true
		chans.Signal(c.asked)
	default:
		return
	}
	c.logger.Error("a snapshot is unreadable, and is replaced with a new one; check the disk", slog.Any("error", err))
}

// demand reports whether a reader waits for a Save, and whether the current snapshot must be replaced.
func (c *copies) demand() (awaited, damaged bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.next.readers > 0, c.damaged
}

// saved wakes the readers after a Save, whose snapshot has been set unless err is the reason why there is none.
func (c *copies) saved(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.next.err = err
	close(c.next.done)
	c.next = &pendingCopy{done: make(chan struct{})}
}

// setCurrent must be called before the file of the former snapshot is removed.
func (c *copies) setCurrent(s snapshot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.current = s
	c.damaged = false
}

// setSpool takes over the file of s.
func (c *copies) setSpool(s snapshot) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.dropSpool()
	c.spool = s
	c.expiry = time.AfterFunc(c.lifetime, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.spool.id == s.id {
			c.dropSpool()
		}
	})
}

// dropSpool removes the spool, if there is one. The caller must hold mu.
func (c *copies) dropSpool() {
	if c.spool.id != 0 {
		c.expiry.Stop()
		c.remove(snapshotName(c.spool.id))
		c.spool = snapshot{}
	}
}

func (c *copies) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropSpool()
}
