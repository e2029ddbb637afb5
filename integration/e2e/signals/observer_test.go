//go:build long

package signals

import (
	"context"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
)

const (
	// Each member is asked for metrics and health every probeInterval, and gets a write and a read every
	// requestInterval.
	probeInterval   = 4 * time.Second
	requestInterval = time.Second
	// patience is how long clients and health checks wait for an answer. Like that of most real ones, it is shorter
	// than etcd's own timeout.
	patience = 3 * time.Second
)

var healthPaths = []string{"/health", "/livez", "/readyz"}

// An observer loads a site and records its signals until the test ends. It is safe for concurrent use.
type observer struct {
	site  *site
	names *strings.Replacer

	mu     sync.Mutex
	began  time.Time
	record record // nil until begin is called
}

func observe(s *site) *observer {
	o := &observer{site: s, names: s.names()}

	var loops sync.WaitGroup
	s.t.Cleanup(loops.Wait)
	every := func(interval time.Duration, step func()) {
		loops.Go(func() {
			ticks := time.Tick(interval)
			for s.t.Context().Err() == nil {
				step()
				<-ticks
			}
		})
	}

	for i, m := range s.members {
		web, err := m.HTTPClient()
		check(s.t, err)
		web.Timeout = patience
		web.Transport.(*http.Transport).DisableCompression = true
		s.t.Cleanup(web.CloseIdleConnections)

		every(probeInterval, o.logReader(m))
		every(probeInterval, o.scraper(m, web))
		for _, path := range healthPaths {
			every(probeInterval, func() { o.checkHealth(m, web, path) })
		}
		if i < voters {
			every(requestInterval, func() { o.request(i) })
		}
	}
	return o
}

// begin starts the record. Earlier signals are ignored.
func (o *observer) begin() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.began = time.Now()
	o.record = record{}
}

func (o *observer) note(signals ...signal) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.record == nil {
		return
	}

	for _, s := range signals {
		o.record.note(s, time.Since(o.began))
	}
}

// snapshot returns a copy of the record.
func (o *observer) snapshot() record {
	o.mu.Lock()
	defer o.mu.Unlock()

	r := record{}
	for s, periods := range o.record {
		r[s] = slices.Clone(periods)
	}
	return r
}

// logReader returns a function that notes the warnings that m has logged since the previous call.
func (o *observer) logReader(m *cluster.Member) func() {
	done := 0
	return func() {
		log, err := os.ReadFile(m.LogPath())
		if err != nil {
			o.site.t.Error(err)
			return
		}

		added := string(log[done:])
		complete := added[:strings.LastIndexByte(added, '\n')+1]
		done += len(complete)
		o.note(logSignals(m.Name, complete, o.names)...)
	}
}

// scraper returns a function that notes how the metrics of m have changed since the previous call.
func (o *observer) scraper(m *cluster.Member, web *http.Client) func() {
	var before scrape
	return func() {
		if m.Pid() == 0 {
			o.note(signal("process " + m.Name + " is not running"))
			return
		}

		page, ok := get(web, m.WebURL()+"/metrics")
		if !ok {
			o.note(signal("health /metrics fails at " + m.Name))
			return
		}

		now := parseMetrics(page, o.names)
		o.note(metricSignals(m.Name, before, now)...)
		before = now
	}
}

func (o *observer) checkHealth(m *cluster.Member, web *http.Client, path string) {
	if _, ok := get(web, m.WebURL()+path); !ok {
		o.note(signal("health " + path + " fails at " + m.Name))
	}
}

// request sends a write and a linearizable read to a member, and notes if both succeed.
func (o *observer) request(member int) {
	ctx, cancel := context.WithTimeout(o.site.t.Context(), patience)
	defer cancel()
	client := o.site.clients[member]

	var readErr error
	var read sync.WaitGroup
	read.Go(func() { _, readErr = client.Get(ctx, "key") })
	_, writeErr := client.Put(ctx, "key", "value")
	read.Wait()

	if readErr == nil && writeErr == nil {
		o.note(signal("client is served by " + name(member)))
	}
}

// get returns the page at url, and whether the request has succeeded.
func get(web *http.Client, url string) (page string, ok bool) {
	resp, err := web.Get(url)
	if err != nil {
		return "", false
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	return string(body), err == nil && resp.StatusCode == http.StatusOK
}
