package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

// traceLines is the number of messages that showTrace prints.
const traceLines = 4

var errNoCommonMessage = errors.New("the traces of the members have no message in common")

// showTrace compares the members' traces, and prints the last messages that all of them have delivered.
func (r *run) showTrace(ctx context.Context, s *system) error {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()

	states, err := s.states(ctx)
	if err != nil {
		return err
	}
	var traces [][]status.TraceEntry
	for _, m := range s.Members() {
		trace, err := readTrace(ctx, m)
		if err != nil {
			return fmt.Errorf("read the trace of %s: %w", m.Name, err)
		}
		traces = append(traces, trace)
	}

	common, err := commonMessages(traces)
	if err != nil {
		return err
	}

	names := s.names(states)
	r.detail("All %d traces agree on %d messages. The last ones, by view and position:", len(traces), len(common))
	for _, e := range common[max(0, len(common)-traceLines):] {
		r.detail("  %d.%d  %s -> %s  %s  term %d  index %d  entries %d  commit %d",
			e.View, e.Position, names[e.From], names[e.To], e.Type, e.Term, e.Index, e.Count, e.Commit)
	}
	return nil
}

// readTrace returns the entries of the global order that a member has kept.
func readTrace(ctx context.Context, m *cluster.Member) ([]status.TraceEntry, error) {
	cli, err := m.Client()
	if err != nil {
		return nil, err
	}
	defer cli.Close()

	stream, err := adminpb.NewAdminClient(cli.ActiveConnection()).Trace(ctx, &adminpb.TraceRequest{})
	if err != nil {
		return nil, err
	}

	var trace []status.TraceEntry
	for {
		response, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return trace, nil
		}
		if err != nil {
			return nil, err
		}

		entry, err := adminclient.DecodeTraceEntry(response)
		if err != nil {
			return nil, err
		}
		trace = append(trace, entry)
	}
}

// A place identifies a position in the global order.
type place struct{ origin, view, position uint64 }

// commonMessages returns the messages that all traces contain, in their order. It fails if two traces have
// different entries in one place, or if there is no such message.
func commonMessages(traces [][]status.TraceEntry) ([]status.TraceEntry, error) {
	var common []status.TraceEntry
	seen := map[place][]status.TraceEntry{}
	for _, trace := range traces {
		for _, e := range trace {
			// Gaps have no position, and neither has the beginning of a view.
			if e.Position == 0 {
				continue
			}

			// These fields are local to a member.
			e.Number = 0
			e.Time = time.Time{}
			e.Withheld = false

			at := place{origin: e.Origin, view: e.View, position: e.Position}
			seen[at] = append(seen[at], e)
			if first := seen[at][0]; !reflect.DeepEqual(first, e) {
				return nil, fmt.Errorf("%w: one has %+v, and another has %+v", errDigestMismatch, first, e)
			}
			if e.Kind == status.TraceMessage && len(seen[at]) == len(traces) {
				common = append(common, e)
			}
		}
	}

	if len(common) == 0 {
		return nil, errNoCommonMessage
	}
	return common, nil
}
