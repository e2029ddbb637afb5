package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh/examples/netflags"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// timeout bounds how long a client request waits for the cluster.
	timeout = 10 * time.Second
	// maxBody is the maximum size of a request's body in bytes.
	maxBody = 1 << 20
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "kv:", err)
		os.Exit(1)
	}
}

func run() error {
	var o options
	flag.Uint64Var(&o.id, "id", 1, "ID of this member: its position in --cluster, starting at 1")
	flag.BoolVar(&o.join, "join", false, "join an existing cluster, to which this member has been added")
	flag.StringVar(&o.dir, "dir", "", "data directory (default runs/kv-ID)")
	flag.Uint64Var(&o.snapshotEvery, "snapshot-every", 10000, "number of log entries between snapshots")
	cluster := flag.String("cluster", "http://127.0.0.1:12379", "comma-separated peer URLs of the members 1, 2, and so on")
	clusterID := flag.Uint64("cluster-id", 0x1000, "ID of the cluster")
	recovers := flag.Bool("recover", false, "make this member the only voter of a new cluster, and exit")
	printsEnd := flag.Bool("log-end", false, "print the term and index of the last log entry, and exit")
	listen := flag.String("listen", "127.0.0.1:12380", "address to listen on for client requests")
	networkFlags := netflags.Register(flag.CommandLine)
	flag.Parse()

	if o.snapshotEvery == 0 {
		return errors.New("invalid --snapshot-every=0: use at least 1")
	}
	o.dir = cmp.Or(o.dir, fmt.Sprintf("runs/kv-%d", o.id))

	network, err := networkFlags.Config(*cluster)
	if err != nil {
		return err
	}
	network.ClusterID = *clusterID
	o.network = network

	if *printsEnd {
		term, index, err := logEnd(o)
		if err == nil {
			fmt.Printf("term %d, index %d\n", term, index)
		}
		return err
	}
	if *recovers {
		id, err := recoverMember(o)
		if err == nil {
			fmt.Printf("start the members of the new cluster with --cluster-id=%d\n", id)
		}
		return err
	}

	m, err := startMember(o)
	if err != nil {
		return err
	}
	defer m.stop()

	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	defer cancel()
	context.AfterFunc(ctx, m.stop)

	srv := &http.Server{Addr: *listen, Handler: m.handler(), ReadHeaderTimeout: timeout}
	go func() {
		<-m.done
		srv.Close()
	}()
	if err := srv.ListenAndServe(); err != http.ErrServerClosed {
		return err
	}

	if errors.Is(m.err, raft.ErrStopped) {
		return nil
	}
	return m.err
}

// handler serves GET and PUT for /KEY, PUT and DELETE for /members/ID, and the Node's state and metrics
// under /debug.
func (m *member) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET "+status.DebugPath, status.DebugHandler(m.node.State))
	mux.Handle("GET /debug/metrics", promhttp.HandlerFor(m.metrics, promhttp.HandlerOpts{}))
	mux.Handle("GET /{key}", serve(func(ctx context.Context, r *http.Request, _ string) (int, string, error) {
		value, ok, err := m.get(ctx, r.PathValue("key"))
		if !ok {
			return http.StatusNotFound, "", err
		}
		return http.StatusOK, value, nil
	}))
	mux.Handle("PUT /{key}", serve(func(ctx context.Context, r *http.Request, value string) (int, string, error) {
		return http.StatusNoContent, "", m.put(ctx, r.PathValue("key"), value)
	}))

	change := func(typ raftpb.ConfChangeType) http.Handler {
		return serve(func(ctx context.Context, r *http.Request, url string) (int, string, error) {
			id, err := strconv.ParseUint(r.PathValue("id"), 10, 63)
			if err != nil || id == 0 {
				return http.StatusBadRequest, "the member ID must be a positive number\n", nil
			}
			return http.StatusNoContent, "", m.changeMember(ctx, typ, id, url)
		})
	}
	mux.Handle("PUT /members/{id}", change(raftpb.ConfChangeAddNode))
	mux.Handle("DELETE /members/{id}", change(raftpb.ConfChangeRemoveNode))
	return mux
}

// serve returns a handler that reads the request's body and calls f with a timeout. An error is
// sent with the status 503.
func serve(f func(ctx context.Context, r *http.Request, body string) (status int, response string, err error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
		if err != nil {
			http.Error(w, err.Error(), http.StatusRequestEntityTooLarge)
			return
		}

		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()
		status, response, err := f(ctx, r, string(body))
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}

		w.WriteHeader(status)
		_, _ = io.WriteString(w, response)
	}
}
