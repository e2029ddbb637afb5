package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

// watchRetryInterval is the delay before reconnecting to an unreachable member.
const watchRetryInterval = time.Second

// errMetricsURL ends the watch of an endpoint that neither speaks gRPC nor gives the user its state over HTTP.
var errMetricsURL = errors.New(hintClientURL)

const hintClientURL = "note that --watch needs one of --listen-client-urls, not a metrics URL"

// A watcher prints the events of several endpoints without interleaving their lines.
type watcher struct {
	*adminclient.Client
	details bool
	json    bool
	mu      sync.Mutex // guards w
	w       io.Writer
}

// watchLine is one line of JSON output. Exactly one exported field besides Endpoint is set.
type watchLine struct {
	Endpoint string          `json:"endpoint"`
	Members  []status.Member `json:"members,omitempty"`
	Event    *status.Event   `json:"event,omitempty"`
	Missed   uint64          `json:"missed,omitempty"`
	Error    string          `json:"error,omitempty"`

	names *survey.Assessment // is set with Event
}

// run watches all endpoints until ctx is canceled or every endpoint has failed permanently.
// Cancellation is not an error.
func (w *watcher) run(ctx context.Context, collector *survey.Collector) error {
	errs := make([]error, len(w.Endpoints))
	var wg sync.WaitGroup
	for i, e := range w.Endpoints {
		wg.Go(func() { errs[i] = w.follow(ctx, e) })
	}

	if !w.json {
		w.printSummary(collector.Inspect(ctx))
	}
	wg.Wait()
	return errors.Join(errs...)
}

// follow watches one endpoint and reconnects after transient errors.
func (w *watcher) follow(ctx context.Context, endpoint string) error {
	lastError := ""
	for ctx.Err() == nil {
		err := w.watch(ctx, endpoint, &lastError)
		switch {
		case ctx.Err() != nil:
			return nil
		case grpcstatus.Code(err) == codes.Unimplemented:
			return fmt.Errorf("%s: %w", endpoint, errNoAdminAPI)
		case grpcstatus.Code(err) == codes.Unauthenticated:
			return fmt.Errorf("%s: %s: pass --user", endpoint, grpcstatus.Convert(err).Message())
		case errors.Is(err, adminclient.ErrLogin), errors.Is(err, errMetricsURL):
			return fmt.Errorf("%s: %w", endpoint, err)
		case err.Error() != lastError:
			// A repeated error is printed only once.
			lastError = err.Error()
			w.print(watchLine{Endpoint: endpoint, Error: lastError})
		}

		chans.Await(ctx, time.After(watchRetryInterval))
	}
	return nil
}

// watch prints the endpoint's state and then its events, until an error occurs.
func (w *watcher) watch(ctx context.Context, endpoint string, lastError *string) error {
	members, last, err := w.AdminStatus(ctx, endpoint)
	if grpcstatus.Code(err) == codes.Unavailable {
		return w.explainUnavailable(ctx, endpoint, err)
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

	// Continue from the state that was printed, so that no change falls in between.
	stream, err := client.Watch(ctx, &adminpb.WatchRequest{After: last})
	if err != nil {
		return err
	}

	names := namesIn(members...)
	for {
		r, err := stream.Recv()
		if err != nil {
			return err
		}
		event, err := adminclient.DecodeEvent(r)
		if err != nil {
			return err
		}

		// A later version may send responses of other kinds.
		if event != nil || r.GetMissed() > 0 {
			w.print(watchLine{Endpoint: endpoint, Event: event, Missed: r.GetMissed(), names: names})
		}
	}
}

// explainUnavailable finds out why a call failed with codes.Unavailable. An HTTP request yields a more
// specific error than gRPC does.
func (w *watcher) explainUnavailable(ctx context.Context, endpoint string, callErr error) error {
	_, err := w.DebugStatus(ctx, endpoint, false)
	if err == nil {
		return fmt.Errorf("%w; %s", callErr, hintClientURL)
	}

	// A refusal alone is not permanent. The request has no token, so a client URL refuses it too
	// while the login fails for lack of a leader.
	refused := errors.Is(err, adminclient.ErrUnauthorized) || errors.Is(err, adminclient.ErrForbidden)
	if (refused || errors.Is(err, adminclient.ErrNotFound)) && answeredInHTTP1(callErr) {
		return fmt.Errorf("%w; %w", err, errMetricsURL)
	}
	return err
}

// answeredInHTTP1 reports whether a gRPC call reached a server that speaks only HTTP/1. gRPC takes the
// first bytes of its response for the length of a frame, and reports that only as text.
func answeredInHTTP1(callErr error) bool {
	return strings.Contains(callErr.Error(), "frame too large")
}

func (w *watcher) print(l watchLine) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.json:
		_ = json.NewEncoder(w.w).Encode(l)
	case l.Event != nil:
		at := l.Event.Time.Local().Format("15:04:05.000")
		fmt.Fprintf(w.w, "%s member %s: %s\n", at, l.names.Name(l.Event.Member), l.names.WithNames(l.Event.String()))
	case l.Missed > 0:
		fmt.Fprintf(w.w, "%s: %d events were missed\n", l.Endpoint, l.Missed)
	case l.Error != "":
		fmt.Fprintf(w.w, "%s: watch failed, retrying: %s\n", l.Endpoint, l.Error)
	default:
		e := endpointStatus{Endpoint: l.Endpoint, Members: l.Members}
		if w.details || neverReportsHealth(e) {
			_ = writeStatus(w.w, []endpointStatus{e}, time.Now())
		} else {
			fmt.Fprintf(w.w, "%s: watching\n", l.Endpoint)
		}
	}
}

// printSummary prints nothing for an unknown verdict, because each watch reports its own failure.
func (w *watcher) printSummary(a *survey.Assessment) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if a.Verdict != survey.Unknown {
		_ = writeSummary(w.w, a, time.Now())
	}
}
