package unready

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric/memnet"
)

// A member serves the page /state while it is not ready. Afterwards etcd echoes each request.
type member struct {
	t        *testing.T
	dial     memnet.DialFunc
	listener net.Listener
	tls      *tls.Config // nil without TLS

	ready, stopping chan struct{}
}

// runMembers runs a test with and without TLS.
func runMembers(t *testing.T, wanted bool, test func(*member)) {
	source := httptest.NewTLSServer(nil)
	source.Close()

	for name, config := range map[string]*tls.Config{"plain": nil, "TLS": source.TLS} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				inner, dial, err := new(memnet.Network).Attach("http://127.0.0.1:2379")
				if err != nil {
					t.Fatal(err)
				}
				m := &member{t: t, dial: dial, tls: config}
				m.ready = make(chan struct{})
				m.stopping = make(chan struct{})

				cfg := Config{
					Wanted:   func() bool { return wanted },
					Ready:    m.ready,
					Stopping: m.stopping,
					Paths:    []string{"/state"},
					Handler:  http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "waiting") }),
					Plain:    config == nil,
				}
				if config != nil {
					cfg.TLS = func() (*tls.Config, error) { return config.Clone(), nil }
				}
				m.listener = Listen(inner, cfg)
				defer m.listener.Close()
				test(m)
			})
		})
	}
}

func (m *member) becomeReady() {
	close(m.ready)
	l := m.listener
	if m.tls != nil {
		config := m.tls.Clone()
		config.NextProtos = nil
		l = tls.NewListener(l, config)
	}

	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprint(w, "etcd ", r.URL.Path, " ", len(body))
	}))
}

func (m *member) connect(ctx context.Context) (net.Conn, error) {
	return m.dial(ctx, m.listener.Addr().String())
}

// request returns a channel for the response or the error. The client gives up after an hour.
func (m *member) request(method, path string, size int, protocols ...string) <-chan string {
	client := http.Client{Timeout: time.Hour, Transport: &http.Transport{
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return m.connect(ctx) },
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true, NextProtos: protocols},
		DisableKeepAlives: true,
	}}
	scheme := "http"
	if m.tls != nil {
		scheme = "https"
	}

	result := make(chan string, 1)
	go func() {
		r, _ := http.NewRequest(method, scheme+"://member"+path, strings.NewReader(strings.Repeat("x", size)))
		resp, err := client.Do(r)
		if err != nil {
			result <- "error"
			return
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		result <- string(body)
	}()
	return result
}

func (m *member) expect(result <-chan string, want string) {
	m.t.Helper()
	time.Sleep(time.Minute)

	got := "no answer"
	if len(result) > 0 {
		got = <-result
	}
	if got != want {
		m.t.Errorf("got %q, want %q", got, want)
	}
}

func TestOnlyPagesAreServedAndOtherRequestsWaitForEtcd(t *testing.T) {
	runMembers(t, true, func(m *member) {
		waiting := map[string]<-chan string{
			"etcd /health 0":       m.request(http.MethodGet, "/health", 0),
			"etcd /states 0":       m.request(http.MethodGet, "/states", 0),
			"etcd /state 5":        m.request(http.MethodPost, "/state", 5),
			"etcd /v3/kv/put 9000": m.request(http.MethodPost, "/v3/kv/put", 9000),
			"etcd /large 1200000":  m.request(http.MethodPost, "/large", 1_200_000),
			"etcd /grpc 3":         m.request(http.MethodPost, "/grpc", 3, "h2"),
		}
		m.expect(m.request(http.MethodGet, "/state?x", 0, "h2", http1), "waiting")
		for _, result := range waiting {
			m.expect(result, "no answer")
		}

		m.becomeReady()
		for want, result := range waiting {
			m.expect(result, want)
		}
		for range 3 {
			m.expect(m.request(http.MethodGet, "/state", 0), "etcd /state 0")
		}
	})
}

// The listener is still waiting for a connection of its own when the member becomes ready.
func TestFirstRequestAfterReadinessGoesToEtcd(t *testing.T) {
	runMembers(t, true, func(m *member) {
		m.expect(m.request(http.MethodGet, "/state", 0), "waiting")
		m.becomeReady()
		m.expect(m.request(http.MethodGet, "/state", 0), "etcd /state 0")
	})
}

func TestMemberWithoutReportAnswersNothing(t *testing.T) {
	runMembers(t, false, func(m *member) {
		result := m.request(http.MethodGet, "/state", 0)
		m.expect(result, "no answer")
		m.becomeReady()
		m.expect(result, "etcd /state 0")
	})
}

func TestWaitingRequestsEndWhenMemberStops(t *testing.T) {
	runMembers(t, true, func(m *member) {
		results := []<-chan string{m.request(http.MethodGet, "/health", 0), m.request(http.MethodPost, "/grpc", 3, "h2")}
		m.expect(results[0], "no answer")
		close(m.stopping)
		for _, result := range results {
			m.expect(result, "error")
		}
	})
}

func TestClientsThatGiveUpDoNotKeepOthersOut(t *testing.T) {
	runMembers(t, true, func(m *member) {
		time.Sleep(pollInterval)
		for range maxWaiting + 1 {
			synctest.Wait() // The network refuses connections while too many wait to be accepted.
			c, err := m.connect(m.t.Context())
			if err != nil {
				m.t.Fatal(err)
			}
			c.Close()
		}
		m.expect(m.request(http.MethodGet, "/state", 0), "waiting")
	})
}

// The state of a member with TLS must not be easier to reach than after its start.
func TestPageIsServedOnlyWithListenersScheme(t *testing.T) {
	runMembers(t, true, func(m *member) {
		if m.tls == nil {
			m.tls = new(tls.Config)
		} else {
			m.tls = nil
		}
		m.expect(m.request(http.MethodGet, "/state", 0), "no answer")
		close(m.stopping)
	})
}
