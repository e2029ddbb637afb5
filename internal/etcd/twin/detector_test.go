package twin

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/fabric"
)

var (
	plain  = url.URL{Scheme: "http", Host: "m1:2380"}
	secure = url.URL{Scheme: "https", Host: "m1:2380"}
)

// A member has founded cluster 1, and is dialed by member b of cluster f00, unless a test changes that.
type member struct {
	*Detector
	t *testing.T

	cfg       Config
	listeners []url.URL
	tls       transport.TLSInfo
	hasPeers  bool

	host, dialingCluster string
}

func (m *member) restart() {
	m.Detector = New(m.cfg)
	m.Watch(m.listeners, m.tls)
	m.cfg.Founds = false
}

func (m *member) dialFor(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		r := httptest.NewRequest(http.MethodGet, "http://"+m.host+"/raft/dv", nil)
		r.Header.Set("X-Etcd-Cluster-ID", m.dialingCluster)
		r.Header.Set("X-Server-From", "b")

		w := httptest.NewRecorder()
		if m.Handler(http.NotFoundHandler()).ServeHTTP(w, r); w.Code != http.StatusNotFound {
			m.t.Fatalf("the request has the status %d, which is not that of the next handler", w.Code)
		}
	}
}

func runMember(t *testing.T, test func(*member)) {
	file := filepath.Join(t.TempDir(), "record")
	synctest.Test(t, func(t *testing.T) {
		m := &member{t: t, listeners: []url.URL{plain}, host: "M1:2380", dialingCluster: "f00"}
		m.cfg = Config{Logger: zap.NewNop(), File: file, Cluster: 1, PeerURLs: []url.URL{plain}, Founds: true}
		m.cfg.IsAlone = func() bool { return !m.hasPeers }
		m.restart()
		test(m)
	})
}

func TestOnlyMemberThatFoundedAnEmptyClusterIsTwin(t *testing.T) {
	const dialing = 2 * minDialing
	withCA := transport.TLSInfo{TrustedCAFile: "ca"}

	for name, tc := range map[string]struct {
		change func(*member)
		want   bool
	}{
		"founded":                  {want: true, change: func(*member) {}},
		"its peers were down":      {want: true, change: func(*member) { time.Sleep(maxFirstDial / 2) }},
		"dialed since its start":   {want: true, change: func(m *member) { m.dialFor(dialing); time.Sleep(maxFirstDial) }},
		"dialed after a long life": {change: func(*member) { time.Sleep(maxFirstDial) }},

		"restored":          {change: func(m *member) { m.cfg.File += ".missing" }},
		"restored in place": {change: func(m *member) { m.cfg.Cluster = 2 }},
		"forced earlier":    {change: func(m *member) { m.cfg.Forced = true; m.restart(); m.cfg.Forced = false }},
		"grown":             {change: func(m *member) { m.hasPeers = true }},

		"a reused address":  {change: func(m *member) { m.host = "other:2380" }},
		"its own cluster":   {change: func(m *member) { m.dialingCluster = "1" }},
		"no cluster at all": {change: func(m *member) { m.dialingCluster = "" }},

		"mutual TLS":              {want: true, change: func(m *member) { m.listeners, m.tls = []url.URL{secure}, withCA }},
		"TLS for anybody":         {change: func(m *member) { m.listeners = []url.URL{secure} }},
		"TLS and a plain address": {change: func(m *member) { m.listeners, m.tls = []url.URL{secure, plain}, withCA }},
	} {
		runMember(t, func(m *member) {
			tc.change(m)
			m.restart()
			m.dialFor(dialing)
			if got := m.Twin(); (got != nil) != tc.want {
				t.Errorf("%s: Twin() = %+v", name, got)
			}
		})
	}
}

func TestFindingLastsWhileFormerPeersKeepDialing(t *testing.T) {
	runMember(t, func(m *member) {
		for range 3 {
			m.dialFor(minDialing / 2)
			if got := m.Twin(); got != nil {
				t.Errorf("a few requests have caused the finding %+v", got)
			}
			time.Sleep(maxPause)
		}

		m.dialFor(2 * minDialing)
		if got := m.Twin(); got == nil || got.Cluster != "f00" || !slices.Equal(got.Dialers, []fabric.MemberID{0xb}) {
			t.Errorf("Twin() = %+v, want member b of cluster f00", got)
		}

		time.Sleep(maxPause)
		if got := m.Twin(); got != nil {
			t.Errorf("the finding %+v has outlasted the requests", got)
		}
	})
}

func TestNumberOfFollowedClustersIsBounded(t *testing.T) {
	runMember(t, func(m *member) {
		for i := range 2 * maxClusters {
			m.dialingCluster = fmt.Sprint(100 + i)
			m.dialFor(time.Millisecond)
		}
		if len(m.clusters) != maxClusters || m.Twin() != nil {
			t.Errorf("%d clusters are followed, and Twin() = %+v", len(m.clusters), m.Twin())
		}
	})
}
