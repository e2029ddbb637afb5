package bootstrap

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
)

type testConn struct {
	id     fabric.MemberID
	closed bool
}

func (c *testConn) Close() error { c.closed = true; return nil }

func TestRelayDialUsesFirstRelayThatConnects(t *testing.T) {
	const never = time.Hour
	no := errors.New("no")
	type answer struct {
		after time.Duration
		err   error
	}
	for _, c := range []struct {
		name    string
		answers []answer
		want    fabric.MemberID // 0 if no relay succeeds
		after   time.Duration
		asked   int
		errs    string
	}{
		{"no relays", nil, 0, 0, 0, errNoRelay.Error()},
		{"first relay succeeds", []answer{{time.Millisecond, nil}, {0, nil}}, 1, time.Millisecond, 1, ""},
		{"first relay fails", []answer{{time.Millisecond, no}, {time.Millisecond, nil}}, 2, 2 * time.Millisecond, 2, ""},
		{"first relay hangs", []answer{{never, nil}, {time.Millisecond, nil}}, 2, relayAfter + time.Millisecond, 2, ""},
		{
			"slow first relay still wins",
			[]answer{{relayAfter + 2*time.Millisecond, nil}, {never, nil}},
			1,
			relayAfter + 2*time.Millisecond,
			2,
			"",
		},
		{"all fail", []answer{{0, no}, {time.Millisecond, no}}, 0, time.Millisecond, 2, "through member 2: no"},
		{"all fail, one late", []answer{{2 * relayAfter, no}, {0, no}}, 0, 2 * relayAfter, 2, "through member 1: no"},
		{"maxRelays refuse", []answer{{0, no}, {0, no}, {0, no}, {0, no}, {0, nil}}, 5, 0, 5, ""},
		{"maxRelays hang", []answer{{time.Second, no}, {never, nil}, {never, nil}, {never, nil}, {0, nil}}, 5, time.Second, 5, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var relays []*Peer
				for i := range c.answers {
					relays = append(relays, &Peer{id: fabric.MemberID(i + 1)})
				}
				var wg sync.WaitGroup
				var mu sync.Mutex
				var opened []*testConn
				asked := 0
				begin := time.Now()
				got, err := firstRelay(t.Context(), &wg, relays, func(ctx context.Context, via *Peer) (*testConn, error) {
					mu.Lock()
					asked++
					mu.Unlock()
					a := c.answers[via.id-1]
					select {
					case <-time.After(a.after):
					case <-ctx.Done(): // succeed anyway, to produce a late result
					}
					if a.err != nil {
						return nil, a.err
					}
					mu.Lock()
					defer mu.Unlock()
					opened = append(opened, &testConn{id: via.id})
					return opened[len(opened)-1], nil
				})
				took := time.Since(begin)
				wg.Wait()
				if (got == nil) != (c.want == 0) || got != nil && got.id != c.want || (err == nil) != (c.want != 0) {
					t.Fatalf("firstRelay() = %v, %v, want relay %d", got, err, c.want)
				}
				if err != nil && !strings.Contains(err.Error(), c.errs) {
					t.Errorf("want %q in error %v", c.errs, err)
				}
				if took != c.after || asked != c.asked {
					t.Errorf("took %v and tried %d relays, want %v and %d", took, asked, c.after, c.asked)
				}
				for _, o := range opened {
					if o.closed == (o == got) {
						t.Errorf("connection via %d has closed = %v, want only unused connections closed", o.id, o.closed)
					}
				}
			})
		})
	}
}
