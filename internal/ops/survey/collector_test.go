package survey

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/raftdv/status"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func serve(t *testing.T, handler http.HandlerFunc) *httptest.Server {
	s := httptest.NewServer(handler)
	t.Cleanup(s.Close)
	return s
}

func serveState(t *testing.T, state status.Member) *httptest.Server {
	return serve(t, func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode([]status.Member{state}) })
}

func newCollector(t *testing.T, endpoints ...string) *Collector {
	client, err := adminclient.New(adminclient.Config{Endpoints: endpoints, Timeout: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)

	c := NewCollector(client)
	c.polling.limit = time.Hour
	c.polling.grace = time.Hour
	t.Cleanup(c.Close)
	return c
}

func TestCollectorDoesNotWaitForHungMembers(t *testing.T) {
	release := make(chan struct{})
	defer close(release)
	hang := func(http.ResponseWriter, *http.Request) { <-release }

	state := new(scene).state(1)
	state.Health.Members[2].ClientURLs = []string{serve(t, hang).URL}
	c := newCollector(t, serve(t, hang).URL, serveState(t, state).URL)
	c.polling.grace = time.Millisecond

	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()
	answers := c.Observe(ctx).Answers()
	if ctx.Err() != nil {
		t.Error("the collector has waited for a hung member")
	}
	if len(answers) != 3 {
		t.Fatalf("got %d answers, want 3: %+v", len(answers), answers)
	}
	if answers[0].Err == nil {
		t.Error("the hung endpoint has no error")
	}
	if err := answers[1].Err; err != nil {
		t.Errorf("the responsive endpoint has the error %v, want none", err)
	}
	if answers[2].Err == nil {
		t.Error("the hung endpoint that was discovered has no error")
	}
}

func TestObserverUsesAnswerThatWasLateForItsRound(t *testing.T) {
	// The slow member answers each request only after the round that has sent it.
	turns := make(chan struct{})
	defer close(turns)
	slow := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == status.DebugPath {
			<-turns
			json.NewEncoder(w).Encode([]status.Member{new(scene).state(2)})
		}
	})
	c := newCollector(t, serveState(t, new(scene).state(1)).URL, slow.URL)
	c.polling.grace = time.Millisecond

	if err := c.Observe(t.Context()).Answers()[1].Err; !errors.Is(err, errLateForPoll) {
		t.Fatalf("the slow member's first error is %v, want %v", err, errLateForPoll)
	}
	turns <- struct{}{}
	poll.Until(t, "the late answer is used", func() bool { return c.Observe(t.Context()).Member(idOf(2)).State != nil })

	c.sources[slow.URL].state.late.began = time.Now().Add(-2 * c.polling.limit)
	if c.Observe(t.Context()).Member(idOf(2)).State != nil {
		t.Error("an old answer is still used")
	}
}

func TestSilenceIsExplainedByTLSSettings(t *testing.T) {
	secure := httptest.NewUnstartedServer(nil)
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	defer secure.Close()
	plain := serve(t, http.NotFound)

	for endpoint, want := range map[string]string{
		secure.URL: "the members' certificates are from an unknown CA",
		"http://" + secure.Listener.Addr().String(): "the members require TLS",
		"https://" + plain.Listener.Addr().String(): "the members do not use TLS",
	} {
		p := newCollector(t, endpoint).Observe(t.Context()).Problems[0]
		if p.Title != want || strings.Contains(p.Advice, "quorum") {
			t.Errorf("%s: the problem is %q with the advice %q, want %q", endpoint, p.Title, p.Advice, want)
		}
	}
}

func TestCollectorRemembersMembersAndIgnoresOtherClusters(t *testing.T) {
	foreign := new(scene).state(3)
	foreign.Cluster = "f00"
	first := new(scene).state(1)
	first.Health.Members[1].ClientURLs = []string{serveState(t, new(scene).state(2)).URL}
	first.Health.Members[2].ClientURLs = []string{serveState(t, foreign).URL}

	given := serveState(t, first)
	c := newCollector(t, given.URL)
	c.Observe(t.Context())
	given.Close()

	a := c.Observe(t.Context())
	answered := a.membersWhere(func(m *Member) bool { return m.Err == nil })
	if len(answered) != 1 || answered[0].Member != idOf(2) {
		t.Errorf("%s have answered, want only the second member", list(answered))
	}
}

func TestObserverFindsMemberThatStaysBehind(t *testing.T) {
	s := scene{stuck: []int{3}}
	c := newCollector(t, serveState(t, s.state(1)).URL)
	c.grace = time.Millisecond

	if a := c.Observe(t.Context()); a.Verdict != Healthy {
		t.Errorf("the first round, which has nothing to compare with, finds %s", summarize(a))
	}
	poll.Until(t, "the member is behind", func() bool { return c.Observe(t.Context()).Member(idOf(3)).Cause == Behind })
}

func TestAdvertisedURLMustBeAsSecureAsAnEndpoint(t *testing.T) {
	for _, tc := range []struct {
		endpoint, url string
		want          bool
	}{
		{endpoint: "https://a", url: "https://b", want: true},
		{endpoint: "http://a", url: "https://b", want: true},
		{endpoint: "http://a", url: "http://b", want: true},
		{endpoint: "https://a", url: "http://b"},
		{endpoint: "unix://a", url: "http://b"},
		{endpoint: "http://a", url: "unix://b"},
	} {
		if got := mayFollow([]string{tc.endpoint}, tc.url); got != tc.want {
			t.Errorf("mayFollow(%s, %s) = %t, want %t", tc.endpoint, tc.url, got, tc.want)
		}
	}
}
