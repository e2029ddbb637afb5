package beside

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// What became of a post.
const (
	postSent     = "sent"
	postDry      = "dry-run"
	postNeedless = "needless"
	postFailed   = "failed"
)

type metrics struct {
	lost     prometheus.Counter
	posts    *prometheus.CounterVec
	seesDisk atomic.Bool
}

// heard counts the other observers that report.
func (o *observer) heard(now time.Duration) (n int) {
	for _, p := range o.peers {
		if p.at != 0 && now < p.at+reportFor {
			n++
		}
	}
	return n
}

func newMetrics(r *runner) (*metrics, error) {
	const prefix = "raftdv_beside_"
	m := &metrics{
		lost:  prometheus.NewCounter(prometheus.CounterOpts{Name: prefix + "leaders_lost_total", Help: "Times that the observer found its member's leader lost."}),
		posts: prometheus.NewCounterVec(prometheus.CounterOpts{Name: prefix + "posts_total", Help: "Times that a majority wanted this member to campaign, by what came of it."}, []string{"result"}),
	}
	for _, result := range []string{postSent, postDry, postNeedless, postFailed} {
		m.posts.WithLabelValues(result)
	}
	gauge := func(name, help string, value func(o *observer, now time.Duration) int) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: prefix + name, Help: help}, func() float64 {
			r.mu.Lock()
			defer r.mu.Unlock()
			return float64(value(r.o, r.now()))
		})
	}
	one := map[bool]int{true: 1}
	for _, c := range []prometheus.Collector{
		m.lost, m.posts,
		gauge("ready", "1 if the observer would take part in replacing a lost leader now.", func(o *observer, now time.Duration) int {
			return one[o.whyIdle(now) == ""]
		}),
		gauge("observers_heard", "Observers of other members whose reports arrive.", (*observer).heard),
		gauge("sees_disk", "1 if a disk that hangs can be seen, which needs eBPF.", func(*observer, time.Duration) int { return one[m.seesDisk.Load()] }),
	} {
		if r.Metrics == nil {
			break
		}
		if err := r.Metrics.Register(c); err != nil {
			return nil, err
		}
	}
	return m, nil
}
