package ordered

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// A mutePort counts and discards what a member sends once it is muted, so that no answer causes further input.
type mutePort struct {
	fabric.Port
	muted  atomic.Bool
	writes atomic.Int64
	frames atomic.Int64
}

func (p *mutePort) Send(batch []fabric.Outgoing) error {
	if !p.muted.Load() {
		return p.Port.Send(batch)
	}
	p.writes.Add(1)
	p.frames.Add(int64(len(batch)))
	return nil
}

func (p *mutePort) Publish(row fabric.Row, prompt []fabric.MemberID) error {
	if !p.muted.Load() {
		return p.Port.Publish(row, prompt)
	}
	return nil
}

// openMuted returns a muted member of an idle group of two.
func openMuted(t *testing.T) (*Group, *mutePort) {
	port := &mutePort{}
	p := newTestGroups(t, inMemory, 2)
	p.open(2)
	p.tune = func(cfg *Config) {
		attach := attachMesh(cfg.ID, cfg.Network)
		cfg.Attach = func(h fabric.Handler, incarnation uint64) (_ fabric.Port, err error) {
			port.Port, err = attach(h, incarnation)
			return port, err
		}
		cfg.Network = mesh.Config{}
	}
	g := p.open(1)

	waitForView(t, g, 2)
	synctest.Wait()
	port.muted.Store(true)
	return g, port
}

func TestPostponedMessagesLeaveWithoutFurtherInput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, port := openMuted(t)
		for sent := int64(1); sent <= 5; sent++ {
			_, err := g.TrySend(fabric.ClassAgreed, nil)
			mustSucceed(t, err)

			synctest.Wait() // No time passes, so no timer can help.
			if got := port.frames.Load(); got != sent {
				t.Fatalf("the port has got %d of %d messages", got, sent)
			}
		}
	})
}

func TestConsecutiveSendsShareWritesWithinBounds(t *testing.T) {
	for name, tt := range map[string]struct {
		messages   int
		size       int
		otherInput bool // each batch has a tick besides its message
		wantWrites int64
	}{
		"a lone message does not wait": {messages: 1, wantWrites: 1},
		"further ones do":              {messages: maxPostponedMessages, wantWrites: 1},
		"up to a number":               {messages: 1 + 2*maxPostponedMessages, wantWrites: 3},
		"up to a size":                 {messages: 1 + 4, size: maxPostponedBytes / 2, wantWrites: 3},
		"other input does not wait":    {messages: 5, otherInput: true, wantWrites: 5},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g, port := openMuted(t)
				asBatch := func(try attempt) error {
					r := &request{call: try, done: make(chan struct{})}
					batch := []input{{kind: inputRequest, request: r}}
					if tt.otherInput {
						batch = append(batch, input{kind: inputTick})
					}
					g.run(batch, nil)
					return r.err
				}

				// While this call holds the loop, no tick can come between the batches.
				var writes int64
				mustSucceed(t, g.loop.do(func(endpoint.Instant) error {
					for range tt.messages {
						if _, err := g.send(fabric.ClassAgreed, make([]byte, tt.size), asBatch); err != nil {
							return err
						}
					}
					writes = port.writes.Load()
					return nil
				}))

				if writes != tt.wantWrites {
					t.Errorf("%d messages caused %d writes, want %d", tt.messages, writes, tt.wantWrites)
				}
			})
		})
	}
}
