package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/raftdv"
)

// timeout bounds how long a client request waits for the cluster.
const timeout = 10 * time.Second

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "kv:", err)
		os.Exit(1)
	}
}

func run() error {
	id := flag.Uint64("id", 1, "ID of this member: its position in --cluster, starting at 1")
	clusterFlag := flag.String("cluster", "http://127.0.0.1:12379", "comma-separated peer URLs of all members")
	listen := flag.String("listen", "127.0.0.1:12380", "address to listen on for client requests")
	dir := flag.String("dir", "", "data directory (default runs/kv-ID)")
	flag.Parse()
	cluster := strings.Split(*clusterFlag, ",")
	if *id < 1 || *id > uint64(len(cluster)) {
		return fmt.Errorf("invalid --id=%d: must be between 1 and %d, the size of --cluster", *id, len(cluster))
	}
	if *dir == "" {
		*dir = fmt.Sprintf("runs/kv-%d", *id)
	}
	if err := os.MkdirAll(*dir, 0o700); err != nil {
		return err
	}
	u, err := url.Parse(cluster[*id-1])
	if err != nil {
		return fmt.Errorf("--cluster: %w", err)
	}
	peers, err := net.Listen("tcp", u.Host)
	if err != nil {
		return err
	}
	lg, err := zap.NewProduction()
	if err != nil {
		return err
	}
	m, err := startMember(*id, cluster, *dir, peers, lg)
	if err != nil {
		return err
	}
	defer m.stop()
	srv := &http.Server{Addr: *listen, Handler: m.handler()}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	context.AfterFunc(ctx, func() { srv.Close() })
	if err := srv.ListenAndServe(); err != http.ErrServerClosed {
		return err
	}
	return nil
}

// handler serves GET and PUT requests for /KEY, and the transport's state at raftdv.DebugPath.
func (m *member) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET "+raftdv.DebugPath, raftdv.DebugHandler())
	mux.HandleFunc("GET /{key}", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()
		if err := m.read(ctx); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		v, ok := m.get(r.PathValue("key"))
		if !ok {
			http.NotFound(w, r)
			return
		}
		_, _ = io.WriteString(w, v)
	})
	mux.HandleFunc("PUT /{key}", func(w http.ResponseWriter, r *http.Request) {
		v, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxValue))
		if err != nil {
			http.Error(w, err.Error(), http.StatusRequestEntityTooLarge)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()
		if err := m.put(ctx, r.PathValue("key"), string(v)); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.WriteHeader(http.StatusNoContent)
	})
	return mux
}

func unmarshal(b []byte, m proto.Message) error { return proto.Unmarshal(b, m) }
