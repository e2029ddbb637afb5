//go:build long

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/common/model"

	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/internal/audit/byzantine"
	"github.com/raftdv/dv/internal/testenv"
)

const (
	// job is the name of the cluster in Prometheus.
	job = "etcd"
	// scrapeEvery is also how often rules are evaluated.
	scrapeEvery = 500 * time.Millisecond
	// patience bounds the wait for a condition, callTimeout a client's call.
	patience    = time.Minute
	callTimeout = time.Second
	// lookEvery paces questions, useEvery each client.
	lookEvery = 100 * time.Millisecond
	useEvery  = 20 * time.Millisecond
)

// watched is a cluster of real processes under load, and a real Prometheus that scrapes it and has alerts.yaml.
type watched struct {
	*cluster.Cluster
	t     *testing.T
	api   string // of Prometheus
	began time.Time
	// restarted: a member was.
	restarted bool
}

// watch returns when every member was scraped, and no alert is pending.
func watch(t *testing.T, cfg cluster.Config) *watched {
	testenv.Require(t, testenv.Programs("prometheus")...)
	cfg.Binary = must(cluster.Build(t.Context(), cluster.EtcdDV))(t)
	w := &watched{Cluster: must(cluster.New(t.Context(), cfg))(t), t: t, began: time.Now()}
	t.Cleanup(w.Close)
	var targets []string
	for _, m := range w.Members() {
		t.Cleanup(m.Kill) // they would try to hand over
		targets = append(targets, w.target(m))
		w.use(m)
	}
	w.startPrometheus(targets)
	w.until(`count(count_over_time(raftdv_build_info[1m]) > 2) == 3`)
	w.pending()
	return w
}

// target is an address at which Prometheus finds a member, which may be in a network namespace or want certificates.
func (w *watched) target(m *cluster.Member) string {
	proxy := httputil.NewSingleHostReverseProxy(must(url.Parse(m.WebURL()))(w.t))
	proxy.Transport = must(m.HTTPClient())(w.t).Transport
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	s := httptest.NewServer(proxy)
	w.t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// use writes and reads through a member until the test ends. Calls may fail: there are faults.
func (w *watched) use(m *cluster.Member) {
	c := must(m.Client())(w.t)
	var wg sync.WaitGroup
	w.t.Cleanup(func() { wg.Wait(); c.Close() })
	wg.Go(func() {
		for tick := time.Tick(useEvery); w.t.Context().Err() == nil; <-tick {
			ctx, cancel := context.WithTimeout(w.t.Context(), callTimeout)
			c.Put(ctx, m.Name, byzantine.True) // what a liar alters
			c.Get(ctx, m.Name)
			cancel()
		}
	})
}

func (w *watched) startPrometheus(targets []string) {
	t, dir := w.t, w.t.TempDir()
	config := fmt.Sprintf("global: {scrape_interval: %[1]v, evaluation_interval: %[1]v}\nrule_files: [%q]\nscrape_configs: [{job_name: %s, static_configs: [{targets: ['%s']}]}]\n",
		scrapeEvery, must(filepath.Abs("../../docs/dashboards/alerts.yaml"))(t), job, strings.Join(targets, "', '"))
	if err := os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	log := must(os.Create(filepath.Join(dir, "log")))(t)
	defer log.Close()
	cmd := exec.CommandContext(t.Context(), "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address=127.0.0.1:0")
	cmd.Dir, cmd.Stderr, cmd.SysProcAttr = dir, log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	listening := regexp.MustCompile(`msg="Listening on".* address=(\S+)\s`)
	w.eventually(func() error {
		said := must(os.ReadFile(log.Name()))(t)
		m := listening.FindSubmatch(said)
		if m == nil {
			return fmt.Errorf("Prometheus does not listen: %s", said)
		}
		w.api = "http://" + string(m[1]) + "/api/v1/"
		return nil
	})
}

// get calls Prometheus's API.
func (w *watched) get(path string, args url.Values, data any) error {
	r, err := (&http.Client{Timeout: patience}).Get(w.api + path + "?" + args.Encode())
	if err != nil {
		return err
	}
	defer r.Body.Close()
	answer := struct {
		Error string
		Data  any
	}{Data: data}
	if err := json.NewDecoder(r.Body).Decode(&answer); err != nil || r.StatusCode != http.StatusOK {
		return errors.Join(fmt.Errorf("%s: %s %s", path, r.Status, answer.Error), err)
	}
	return nil
}

// eventually calls f until it succeeds.
func (w *watched) eventually(f func() error) {
	w.t.Helper()
	for end, tick := time.Now().Add(patience), time.Tick(lookEvery); ; <-tick {
		err := f()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			w.t.Fatal(err)
		}
	}
}

// until waits for a query to return something.
func (w *watched) until(expr string) {
	w.t.Helper()
	w.eventually(func() error {
		var data struct{ Result model.Vector }
		err := w.get("query", url.Values{"query": {expr}}, &data)
		if err == nil && len(data.Result) == 0 {
			return errors.New("nothing is " + expr)
		}
		return err
	})
}

// must fails the test if a step does.
func (w *watched) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// roles returns the leader and the followers.
func (w *watched) roles() (leader *cluster.Member, followers []*cluster.Member) {
	leader = must(w.Leader(w.t.Context()))(w.t)
	for _, m := range w.Members() {
		if m != leader {
			followers = append(followers, m)
		}
	}
	return leader, followers
}

func (w *watched) restart(m *cluster.Member) {
	w.restarted = true
	w.must(m.Restart(w.t.Context()))
}

// killLeader returns when Prometheus has seen the election, and the member is back.
func (w *watched) killLeader() {
	w.until(`min(raftdv_election_mode{mode="on"}) == 1 and min(raftdv_relay_linked) == 1`)
	leader, _ := w.roles()
	leader.Kill()
	w.until(`increase(raftdv_election_rounds_count[1m]) > 0`)
	w.until(`up == 0`)
	w.restart(leader)
	w.until(`sum(raftdv_route{fabric="udp"}) == 6`)
}
