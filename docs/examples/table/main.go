package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/ordered"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "table:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	flags := flag.NewFlagSet("table", flag.ContinueOnError)
	id := flags.Int("id", 0, "ID of this member: its position in --peers, starting at 1")
	peers := flags.String("peers", "", "comma-separated addresses of all members, in ID order")
	listen := flags.String("listen", "127.0.0.1:8001", "address on which to serve HTTP clients")
	dir := flags.String("dir", "", "state directory of this member; must not be shared")
	isNew := flags.Bool("new", false, "set only when this member starts for the first time")
	if err := flags.Parse(args); err != nil {
		return err
	}
	addresses := strings.Split(*peers, ",")
	if *id < 1 || *id > len(addresses) {
		return fmt.Errorf("--id is %d: want 1 to %d, the number of --peers", *id, len(addresses))
	}
	l, err := net.Listen("tcp", *listen)
	if err != nil {
		return err
	}
	network := mesh.Config{Listen: addresses[*id-1], Logger: slog.New(slog.NewTextHandler(os.Stderr, nil))}
	m, err := start(*id, addresses, *dir, *isNew, network)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	server := &http.Server{Handler: m, ReadHeaderTimeout: time.Second}
	go func() {
		select {
		case <-ctx.Done():
		case <-m.done: // A table that no longer applies writes must not answer reads.
		}
		server.Close()
	}()
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return m.close()
}

// member serves a table over HTTP.
type member struct {
	*table
	done chan struct{} // closed when run has returned
	err  error         // the result of run
}

// start starts a member. It adds the member's identity and peers to network.
func start(id int, addresses []string, dir string, isNew bool, network mesh.Config) (*member, error) {
	m := &member{table: newTable(), done: make(chan struct{})}
	cfg := ordered.GroupConfig{
		Self:      fabric.MemberID(id),
		Dir:       dir,
		NewMember: isNew,
		Snapshot:  m.save,
		Restore:   m.restore,
		Logger:    network.Logger,
	}
	peers := map[fabric.MemberID]string{}
	for i, a := range addresses {
		peers[fabric.MemberID(i+1)] = a
		cfg.Voters = append(cfg.Voters, fabric.MemberID(i+1))
	}
	cfg.Attach = func(h fabric.Handler, incarnation uint64) (fabric.Port, error) {
		network.Self = cfg.Self
		network.Incarnation = incarnation
		network.Peers = peers
		return mesh.New(network, h)
	}
	g, err := ordered.Open(cfg)
	if err != nil {
		return nil, err
	}
	m.group = g
	go func() {
		defer close(m.done)
		m.err = m.run()
	}()
	return m, nil
}

func (m *member) close() error {
	err := m.group.Close()
	<-m.done
	if m.err != ordered.ErrClosed { // A group that closes itself wraps ErrClosed with the cause.
		err = errors.Join(err, m.err)
	}
	return err
}

const (
	writeTimeout = 10 * time.Second
	maxValue     = 64 << 20
	// snapshotTimeout bounds how long a request waits for the time of its snapshot.
	snapshotTimeout = time.Minute
)

// ServeHTTP writes a value on PUT and reads it on GET, using the path as the key. GET /?at=SECONDS
// returns a snapshot of the table at the given Unix time.
func (m *member) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	key := strings.TrimPrefix(r.URL.Path, "/")
	switch {
	case r.Method == http.MethodGet && r.URL.Query().Has("at"):
		m.serveSnapshot(w, r)
	case r.Method == http.MethodPut:
		value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxValue))
		if err != nil {
			http.Error(w, err.Error(), http.StatusRequestEntityTooLarge)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), writeTimeout)
		defer cancel()
		if err := m.put(ctx, key, string(value)); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.WriteHeader(http.StatusNoContent)
	case r.Method == http.MethodGet:
		value, ok, err := m.get(key)
		switch {
		case err != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		case !ok:
			http.Error(w, "no such key", http.StatusNotFound)
		default:
			fmt.Fprintln(w, value)
		}
	default:
		http.Error(w, "method must be PUT or GET", http.StatusMethodNotAllowed)
	}
}

func (m *member) serveSnapshot(w http.ResponseWriter, r *http.Request) {
	seconds, err := strconv.ParseUint(r.URL.Query().Get("at"), 10, 32)
	if err != nil {
		http.Error(w, "parameter at must be a Unix time in seconds, as printed by date +%s", http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), snapshotTimeout)
	defer cancel()
	cells, err := m.snapshot(ctx, time.Unix(int64(seconds), 0))
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	_ = json.NewEncoder(w).Encode(cells) // an error means that the client has disconnected
}
