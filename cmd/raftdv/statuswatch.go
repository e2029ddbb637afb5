package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/internal/adminclient"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/admin"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// watchRetryInterval is the pause before a member that is gone is asked again.
const watchRetryInterval = time.Second

// A watcher prints what happens at many endpoints. Lines do not mix.
type watcher struct {
	*adminclient.Client
	json bool
	mu   sync.Mutex // guards w
	w    io.Writer
}

// watchLine is one line of JSON output: one of the fields is set.
type watchLine struct {
	Endpoint string         `json:"endpoint"`
	Members  []raftdv.State `json:"members,omitempty"`
	Event    *raftdv.Event  `json:"event,omitempty"`
	Missed   uint64         `json:"missed,omitempty"`
	Error    string         `json:"error,omitempty"`
}

// run ends when it is interrupted, without an error, or when there is no
// endpoint that can be watched.
func (w *watcher) run(ctx context.Context) error {
	errs := make([]error, len(w.Endpoints))
	var wg sync.WaitGroup
	for i, e := range w.Endpoints {
		wg.Go(func() { errs[i] = w.follow(ctx, e) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// follow watches one endpoint, again and again.
func (w *watcher) follow(ctx context.Context, endpoint string) error {
	for lastError := ""; ctx.Err() == nil; {
		err := w.watch(ctx, endpoint, &lastError)
		switch {
		case ctx.Err() != nil:
			return nil
		case status.Code(err) == codes.Unimplemented:
			return fmt.Errorf("%s: it has no admin API: either this is stock etcd, or etcd-dv with --dv-mode=off, or the URL is none of --listen-client-urls and --listen-metrics-urls", endpoint)
		case status.Code(err) == codes.Unauthenticated:
			return fmt.Errorf("%s: %s: give --user, at one of its client URLs", endpoint, status.Convert(err).Message())
		case errors.Is(err, adminclient.ErrLogin):
			return fmt.Errorf("%s: %w", endpoint, err)
		case err.Error() != lastError: // once, however long it is away
			lastError = err.Error()
			w.print(watchLine{Endpoint: endpoint, Error: lastError})
		}
		select {
		case <-time.After(watchRetryInterval):
		case <-ctx.Done():
		}
	}
	return nil
}

// watch prints the state and then events until something fails.
func (w *watcher) watch(ctx context.Context, endpoint string, lastError *string) error {
	members, last, err := w.AdminStatus(ctx, endpoint)
	if status.Code(err) == codes.Unavailable { // gRPC tells less of why
		if _, why := w.DebugStatus(ctx, endpoint); why != nil {
			return why
		}
	}
	if err != nil {
		return err
	}
	*lastError = ""
	w.print(watchLine{Endpoint: endpoint, Members: members})
	ctx, client, conn, err := w.Connect(ctx, endpoint)
	if err != nil {
		return err
	}
	defer conn.Close()
	stream, err := client.Watch(ctx, &adminpb.WatchRequest{After: last})
	for err == nil {
		var r *adminpb.WatchResponse
		if r, err = stream.Recv(); err != nil {
			break
		}
		if e := r.GetEvent(); e != nil {
			event := admin.EventFromProto(e)
			w.print(watchLine{Endpoint: endpoint, Event: &event})
		}
		if r.GetMissed() > 0 {
			w.print(watchLine{Endpoint: endpoint, Missed: r.GetMissed()})
		}
	}
	return err
}

func (w *watcher) print(l watchLine) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.json:
		json.NewEncoder(w.w).Encode(l)
	case l.Event != nil:
		fmt.Fprintf(w.w, "%s member %s: %s\n", l.Event.Time.Local().Format("15:04:05.000"), l.Event.Member, l.Event)
	case l.Missed > 0:
		fmt.Fprintf(w.w, "%s: %d events were missed\n", l.Endpoint, l.Missed)
	case l.Error != "":
		fmt.Fprintf(w.w, "%s: cannot be watched, and is tried again: %s\n", l.Endpoint, l.Error)
	default:
		writeStatus(w.w, []endpointStatus{{Endpoint: l.Endpoint, Members: l.Members}}, time.Now())
	}
}
