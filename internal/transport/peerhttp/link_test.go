package peerhttp

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// delay is how long a frame takes in one direction. The tests run in virtual time.
const delay = 50 * time.Millisecond

// A testPort carries frames from one link to another.
type testPort struct {
	from, to *Link
	// fate, if set, decides for each frame whether it arrives, whether the sender is told the
	// outcome (settled), and whether that outcome is an ack or a loss.
	fate func() (arrives, settled, acked bool)
}

func (p *testPort) Send(batch []fabric.Outgoing) error {
	o := batch[0]
	arrives, settled, acked := true, true, true
	if p.fate != nil {
		arrives, settled, acked = p.fate()
	}
	if arrives {
		time.AfterFunc(delay, func() { _ = p.to.Receive(&fabric.Frame{Prefix: o.Prefix[0], Body: o.Body}) })
	}
	if settled {
		time.AfterFunc(2*delay, func() { p.from.Settled(o.Ticket, acked) })
	}
	return nil
}

func blackhole() (arrives, settled, acked bool) { return false, false, false }

// route sets a new route between two links, in one direction.
func route(from, to *Link, fate func() (arrives, settled, acked bool)) {
	from.SetRoute(Route{Port: &testPort{from, to, fate}, Serves: true, Incarnation: 1})
}

// connect returns two links that reach each other. The second serves requests with h.
func connect(t *testing.T, h http.HandlerFunc) (client, server *Link) {
	cfg := Config{Peer: 1, Logger: slog.New(slog.DiscardHandler), Handler: h, Sent: func(bool) {}}
	client, server = NewLink(t.Context(), cfg), NewLink(t.Context(), cfg)
	route(client, server, nil)
	route(server, client, nil)
	return client, server
}

// echo responds with the body of the request.
func echo(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) }

// cutLink is a direct connection that never responds.
type cutLink struct{}

func (cutLink) RoundTrip(req *http.Request) (*http.Response, error) {
	<-req.Context().Done()
	return nil, req.Context().Err()
}

type result struct {
	status int
	body   string
	took   time.Duration
	err    error
}

// ask sends a request with a timeout of one minute.
func ask(l *Link, method, body string) (r result) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	req, _ := http.NewRequestWithContext(ctx, method, "http://peer/path", strings.NewReader(body))
	began := time.Now()
	resp, err := l.RoundTrip(req, cutLink{})
	if r.took, r.err = time.Since(began), err; err == nil {
		b, err := io.ReadAll(resp.Body)
		r.status, r.body, r.err = resp.StatusCode, string(b), err
	}
	return r
}

func TestConcurrentRequestsTakeOneRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, _ := connect(t, echo)
		var wg sync.WaitGroup
		for i := range 1000 {
			wg.Go(func() {
				body := string(rune('a' + i))
				if got, want := ask(client, http.MethodPost, body), (result{200, body, 2 * delay, nil}); got != want {
					t.Errorf("got %+v, want %+v", got, want)
				}
			})
		}
		wg.Wait()
	})
}

func TestRequestSurvivesAChangeOfFabricAndIsServedOnce(t *testing.T) {
	for _, lost := range []string{"request", "response", "ack"} {
		synctest.Test(t, func(t *testing.T) {
			var served atomic.Int32
			client, server := connect(t, func(w http.ResponseWriter, r *http.Request) {
				served.Add(1)
				echo(w, r)
			})
			if lost != "request" {
				route(server, client, blackhole)
			}
			route(client, server, func() (_, _, _ bool) { return lost != "request", lost == "response", true })
			const cut = 300 * time.Millisecond
			time.AfterFunc(cut, func() {
				route(client, server, nil)
				route(server, client, nil)
			})
			if got := ask(client, http.MethodPost, "x"); got.body != "x" || got.took > cut+2*delay {
				t.Errorf("%s lost: got %+v", lost, got)
			}
			time.Sleep(time.Minute)
			if n := served.Load(); n != 1 {
				t.Errorf("%s lost: served %d times", lost, n)
			}
		})
	}
}

func TestLargeResponseSurvivesLossesAndDuplicates(t *testing.T) {
	want := make([]byte, 5*maxBody+7)
	rand.NewChaCha8([32]byte{}).Read(want)
	synctest.Test(t, func(t *testing.T) {
		client, server := connect(t, func(w http.ResponseWriter, _ *http.Request) { w.Write(want) })
		for _, ends := range [][2]*Link{{client, server}, {server, client}} {
			var n atomic.Int32 // each frame is lost, then arrives without an ack, then arrives again
			route(ends[0], ends[1], func() (_, _, _ bool) {
				step := n.Add(1) % 3
				return step != 1, true, step == 0
			})
		}
		if got := ask(client, http.MethodGet, ""); got.err != nil || got.body != string(want) {
			t.Errorf("got %d bytes and %v, want the %d bytes that were sent", len(got.body), got.err, len(want))
		}
	})
}

func TestResponsePartsFromDifferentHandlerCallsAreNotMixed(t *testing.T) {
	l := NewLink(t.Context(), Config{})
	c := &call{done: func() {}}
	l.calls[1] = c
	for _, part := range []struct {
		run    uint64
		offset int
		body   string
	}{{7, 0, "aa"}, {8, 2, "BB"}, {8, 0, "AA"}, {7, 2, "bb"}, {8, 2, "BB"}} {
		l.receiveResponse(header{kindResponse, 1, part.run, part.offset, 4}, []byte(part.body))
	}
	if !c.complete || string(c.response) != "AABB" {
		t.Errorf("got %q", c.response)
	}
}

func TestRequestIsRepeatedIfDroppedAfterItsAck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := connect(t, echo)
		var n atomic.Int32
		route(client, server, func() (_, _, _ bool) { return n.Add(1) > 1, true, true })
		if got := ask(client, http.MethodPost, "x"); got.body != "x" || got.took > 2*repeatEvery {
			t.Errorf("got %+v", got)
		}
	})
}

func TestHangingDirectRequestIsRetriedOrFailedWhenAnotherRouteAppears(t *testing.T) {
	for method, want := range map[string]result{
		http.MethodGet:  {200, "x", time.Second + 2*delay, nil},
		http.MethodPost: {0, "", time.Second, ErrRouteChanged},
	} {
		synctest.Test(t, func(t *testing.T) {
			client, server := connect(t, echo)
			client.SetRoute(Route{})
			time.AfterFunc(time.Second, func() { route(client, server, nil) })
			if got := ask(client, method, "x"); got != want {
				t.Errorf("%s: got %+v, want %+v", method, got, want)
			}
		})
	}
}

func TestPostFailsAtOnceWhenThePeerRestartsOrIsLost(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			client, server := connect(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
			var next Route
			if restarts {
				next = Route{Port: &testPort{client, server, nil}, Serves: true, Incarnation: 2}
			}
			time.AfterFunc(delay*3, func() { client.SetRoute(next) })
			if got := ask(client, http.MethodPost, "x"); !errors.Is(got.err, ErrRouteChanged) || got.took != delay*3 {
				t.Errorf("restarts %v: got %+v", restarts, got)
			}
		})
	}
}

func TestHandlerRunsUntilTheClientGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, ended := time.Now(), make(chan time.Duration, 1)
		client, server := connect(t, func(_ http.ResponseWriter, r *http.Request) {
			<-r.Context().Done()
			ended <- time.Since(began)
		})
		if got := ask(client, http.MethodPost, "x"); !errors.Is(got.err, context.DeadlineExceeded) {
			t.Errorf("got %+v", got)
		}
		if ran := <-ended; ran < time.Minute || ran > time.Minute+abandonAfter+delay {
			t.Errorf("the handler ran for %v", ran)
		}
		synctest.Wait()
		if n := len(client.calls) + len(client.tickets) + len(server.serving) + len(server.tickets) + server.servingBytes; n != 0 {
			t.Errorf("%d calls, tickets or request bytes were leaked", n)
		}
	})
}

func TestRequestIsNotServedWithoutRouteBackToPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := connect(t, func(http.ResponseWriter, *http.Request) { t.Error("the handler was called") })
		server.SetRoute(Route{})
		if got := ask(client, http.MethodPost, "x"); got.err == nil {
			t.Errorf("got %+v", got)
		}
	})
}

func TestPanicFailsOnlyTheRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, _ := connect(t, func(http.ResponseWriter, *http.Request) { panic("planted") })
		if got := ask(client, http.MethodGet, ""); got.status != http.StatusInternalServerError || !strings.Contains(got.body, "planted") {
			t.Errorf("got %+v", got)
		}
	})
}

func TestRequestsBeingServedAreBounded(t *testing.T) {
	for size, want := range map[int]int{1: maxServing, maxBody: maxServingBytes / maxBody} {
		synctest.Test(t, func(t *testing.T) {
			l, body, taken := NewLink(t.Context(), Config{}), make([]byte, size), 0
			for taken <= want && l.receiveRequest(l.nextID(), body) == nil {
				taken++
			}
			if taken != want {
				t.Errorf("accepted %d requests of %d bytes, want %d", taken, size, want)
			}
		})
	}
}

func TestMalformedFramesAreRefused(t *testing.T) {
	l := NewLink(t.Context(), Config{})
	for name, prefix := range map[string][]byte{
		"short prefix":       {marker},
		"unknown kind":       header{kind: 3, total: 2}.encode(),
		"request in parts":   header{kind: kindRequest, total: 4}.encode(),
		"beyond the end":     header{kind: kindResponse, offset: 3, total: 4}.encode(),
		"too large response": header{kind: kindResponse, total: maxResponse + 1}.encode(),
	} {
		if err := l.Receive(&fabric.Frame{Prefix: prefix, Body: bytes.Repeat([]byte{1}, 2)}); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestNewLinkDoesNotReuseTheIDsOfItsPredecessor(t *testing.T) {
	first := NewLink(t.Context(), Config{}).nextID()
	second := NewLink(t.Context(), Config{}).nextID()
	if owner, _ := wire.SplitTicket(second); first == second || owner != wire.RequestTickets {
		t.Errorf("the links begin with the IDs %#x and %#x, want different tickets of requests", first, second)
	}
}
