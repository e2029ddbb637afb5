package grpcwarn

import (
	"bytes"
	"context"
	"io"
	"sync/atomic"
	"time"
)

// closedConnection is the part of gRPC's warning that says what has happened.
const closedConnection = `Server.processRPC failed to write status: connection error: desc = "transport is closing"`

// maxDelay bounds the time from the end of a call's handler to gRPC's warning about it.
const maxDelay = time.Second

// A Filter decides which of gRPC's warnings are logged. The zero value is ready to use, and it is safe for
// concurrent use.
type Filter struct {
	streamEnded moment
	abandoned   moment // a unary call has ended without its client
}

// A moment records when something last happened.
type moment struct{ at atomic.Pointer[time.Time] }

func (m *moment) set() { m.at.Store(new(time.Now())) }

func (m *moment) isRecent() bool {
	at := m.at.Load()
	return at != nil && time.Since(*at) <= maxDelay
}

// StreamEnded must be called after the handler of each stream has returned.
func (f *Filter) StreamEnded() { f.streamEnded.set() }

// CallEnded must be called with the context of each unary call, after its handler has returned.
func (f *Filter) CallEnded(ctx context.Context) {
	if ctx.Err() != nil {
		f.abandoned.set()
	}
}

// Writer returns a writer that passes the warnings on to w, except those about streams whose connection has closed.
// Each write must hold one warning.
func (f *Filter) Writer(w io.Writer) io.Writer { return writer{filter: f, out: w} }

type writer struct {
	filter *Filter
	out    io.Writer
}

func (w writer) Write(warning []byte) (int, error) {
	aboutStream := w.filter.streamEnded.isRecent() && !w.filter.abandoned.isRecent()
	if aboutStream && bytes.Contains(warning, []byte(closedConnection)) {
		return len(warning), nil
	}
	return w.out.Write(warning)
}
