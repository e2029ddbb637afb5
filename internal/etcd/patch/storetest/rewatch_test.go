//go:build patched

package storetest

import (
	"fmt"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// hurriedRepeats is how many watchers get the same events at once, after the first.
const hurriedRepeats = 32

// A habit is the way in which a client watches again after each response.
type habit struct {
	newStreams bool
	cancels    bool
	prefix     bool
	deleted    bool // the revision that it has seen is a deletion
	changes    bool // the key changes during every tenth watch
	stuck      bool // it keeps its first revision, instead of taking that of the last event
}

// rewatch follows a habit for the given number of rounds, and returns how long that took.
func (s *subject) rewatch(t *testing.T, h habit, rounds int) time.Duration {
	var end []byte
	if h.prefix {
		end = []byte("busz")
	}
	if h.deleted {
		s.DeleteRange(busyKey, nil)
	}

	began := time.Now()
	from := s.Rev()
	c := s.connect(t)
	for round := range rounds {
		w := c.watch(busyKey, end, from)
		if h.changes && round%10 == 0 {
			s.putMany(busyKey, 1)
		}
		c.await(w, 1)

		if !h.stuck {
			from = w.events[len(w.events)-1].Kv.ModRevision
		}
		if h.cancels {
			c.Cancel(w.id)
		}
		if h.newStreams {
			c.Close()
			c = s.connect(t)
		}
	}
	c.Close()
	return time.Since(began)
}

func TestClientThatKeepsWatchingASeenRevisionIsServedAtEtcdsPace(t *testing.T) {
	const rounds = 100
	for name, h := range map[string]habit{
		"on one stream":        {cancels: true},
		"on new streams":       {newStreams: true},
		"without canceling":    {},
		"with a prefix":        {newStreams: true, prefix: true},
		"at a deletion":        {newStreams: true, deleted: true},
		"as the key changes":   {newStreams: true, changes: true},
		"at an older revision": {newStreams: true, changes: true, stuck: true},
	} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, func(t *testing.T, etcd, patched *subject) {
				want := etcd.rewatch(t, h, rounds) - (hurriedRepeats+2)*etcdsPace
				if took := patched.rewatch(t, h, rounds); took < want {
					t.Errorf("%d rounds took %v, want at least %v", rounds, took, want)
				}
			})
		})
	}
}

// Each case begins after a client has exhausted the repetitions of busyKey at revision 101.
func TestWatchersThatRepeatNothingAreHurriedBesideOneThatDoes(t *testing.T) {
	const rounds = 3 * hurriedRepeats
	for name, round := range map[string]func(s *subject, c *client, i int){
		"each change of the same key": func(s *subject, c *client, _ int) {
			s.putMany(busyKey, 1)
			c.await(c.watch(busyKey, nil, s.Rev()), 1)
		},
		"the same revision of other ranges": func(_ *subject, c *client, i int) {
			c.await(c.watch(busyKey, fmt.Append(nil, "c", i), 101), 1)
		},
		"a lock that is released before the watch": func(s *subject, c *client, _ int) {
			s.putMany(quietKey, 1)
			s.putMany([]byte("waiter"), 1)
			from := s.Rev()
			s.DeleteRange(quietKey, nil)

			w := c.watch(quietKey, nil, from)
			if c.await(w, 1); w.events[0].Type != mvccpb.Event_DELETE {
				c.t.Errorf("got the events %q, want a deletion", describe(w.events))
			}
		},
		"many waiters with the same revision": func(_ *subject, c *client, _ int) {
			c.watch(quietKey, nil, 101)
			c.catchUp()
		},
		"the observers of each election": func(s *subject, c *client, i int) {
			if i%hurriedRepeats == 0 {
				s.putMany(busyKey, 1)
			}
			c.await(c.watch(busyKey, nil, s.Rev()), 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, func(t *testing.T, _, s *subject) {
				s.rewatch(t, habit{newStreams: true}, 2*hurriedRepeats)
				for i := range rounds {
					began := time.Now()
					c := s.connect(t)
					round(s, c, i)
					c.Close()
					if took := time.Since(began); took > etcdsPace/2 {
						t.Fatalf("round %d took %v", i, took)
					}
				}
			})
		})
	}
}

func TestRepetitionsAreForgottenAfterAPause(t *testing.T) {
	withHistory(t, func(t *testing.T, _, s *subject) {
		s.rewatch(t, habit{newStreams: true}, 2*hurriedRepeats)
		time.Sleep(time.Second)
		if took := s.rewatch(t, habit{newStreams: true}, hurriedRepeats); took > etcdsPace/2 {
			t.Errorf("the next watches took %v", took)
		}
	})
}
