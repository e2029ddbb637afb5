package inherit

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// These are the values of the label ttls.
const (
	inheritedLabel = "inherited"
	restartedLabel = "restarted"
)

// promotions is shared by all servers of a process, as etcd's own metrics are.
var promotions = prometheus.NewCounterVec(prometheus.CounterOpts{
	Name: "raftdv_lease_promotions_total",
	Help: "Times that this member became the leader, by whether the TTLs of leases were inherited or restarted.",
}, []string{"ttls"})

var registerMetrics = sync.OnceFunc(func() {
	promotions.WithLabelValues(inheritedLabel)
	promotions.WithLabelValues(restartedLabel)
	prometheus.MustRegister(promotions)
})
