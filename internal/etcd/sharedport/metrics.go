package sharedport

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// movedConnections is shared by all servers of a process, as etcd's own metrics are.
var movedConnections = prometheus.NewCounter(prometheus.CounterOpts{
	Name: "raftdv_client_connections_moved_total",
	Help: "Number of client connections on a shared TLS port that moved from Go's HTTP server to gRPC's own.",
})

var registerMetrics = sync.OnceFunc(func() { prometheus.MustRegister(movedConnections) })
