package ahead

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// appliedAhead is shared by all servers of a process, as etcd's own metrics are.
var appliedAhead = prometheus.NewCounter(prometheus.CounterOpts{
	Name: "raftdv_entries_applied_ahead_total",
	Help: "Number of committed entries that this member applied while it was syncing later ones.",
})

var registerMetrics = sync.OnceFunc(func() { prometheus.MustRegister(appliedAhead) })
