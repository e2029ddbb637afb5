package peerhttp

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"time"
)

const (
	// abandonAfter is how long the server keeps working on a request after the client last repeated
	// it.
	abandonAfter = 10 * repeatEvery
	// maxServing and maxServingBytes limit the number and total size of one peer's concurrent
	// requests.
	maxServing      = 1 << 14
	maxServingBytes = 64 << 20
)

// ErrBusy means that a request was dropped because too many are being served. The client repeats it.
var ErrBusy = errors.New("too many concurrent HTTP requests from this peer; it will retry")

// receiveRequest starts serving a request, unless the request is already being served.
func (l *Link) receiveRequest(id uint64, encoded []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	if abandon, ok := l.serving[id]; ok {
		abandon.Reset(abandonAfter)
		return nil
	}
	if len(l.serving) >= maxServing || l.servingBytes+len(encoded) > maxServingBytes {
		return ErrBusy
	}

	encoded = slices.Clone(encoded) // The port reuses the frame's buffer.
	ctx, cancel := context.WithCancel(l.ctx)
	abandon := time.AfterFunc(abandonAfter, cancel)
	l.serving[id] = abandon
	l.servingBytes += len(encoded)

	go func() {
		defer cancel()
		l.serve(ctx, id, encoded)

		l.mu.Lock()
		defer l.mu.Unlock()
		abandon.Stop()
		delete(l.serving, id)
		l.servingBytes -= len(encoded)
	}()
	return nil
}

// serve runs the handler and delivers its response.
func (l *Link) serve(ctx context.Context, id uint64, encoded []byte) {
	// Requests arrive on a connection that this member dialed, so this member's listener has not
	// checked the sender's client certificate. Wait for a route back to the peer, which exists only
	// after the listener has accepted a connection from it.
	if _, _, err := l.awaitPort(ctx); err != nil {
		return
	}

	w, err := l.handle(ctx, encoded)
	if err != nil {
		l.cfg.Logger.Warn("failed to serve an HTTP request of a peer",
			slog.String("remote-peer-id", l.cfg.Peer.String()), slog.Any("error", err))
		w = &responseBuffer{header: http.Header{}}
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}

	// Each part waits for the ack of the previous one, because the client accepts them only in order.
	response := w.encode()
	h := header{kind: kindResponse, request: id, run: l.nextID(), total: len(response)}
	for part := range slices.Chunk(response, maxBody) {
		if l.deliver(ctx, h, part) != nil {
			return
		}
		h.offset += len(part)
	}
}

// handle runs the handler. As in net/http, a panic fails only the request.
func (l *Link) handle(ctx context.Context, encoded []byte) (w *responseBuffer, err error) {
	req, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(encoded)))
	if err != nil {
		return nil, fmt.Errorf("decode request: %w", err)
	}
	req.RemoteAddr = strconv.FormatUint(uint64(l.cfg.Peer), 16)

	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("handler of %s panicked: %v", req.URL.Path, r)
		}
	}()

	w = &responseBuffer{header: http.Header{}}
	l.cfg.Handler.ServeHTTP(w, req.WithContext(ctx))
	if w.body.Len() > maxResponse-maxBody { // leave space for the HTTP header
		return nil, fmt.Errorf("response to %s has %d bytes, the limit is %d",
			req.URL.Path, w.body.Len(), maxResponse-maxBody)
	}
	return w, nil
}

// A responseBuffer is an http.ResponseWriter that keeps the response in memory.
type responseBuffer struct {
	status int
	header http.Header
	body   bytes.Buffer
}

func (w *responseBuffer) Header() http.Header    { return w.header }
func (w *responseBuffer) WriteHeader(status int) { w.status = cmp.Or(w.status, status) }

func (w *responseBuffer) Write(b []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.body.Write(b)
}

func (w *responseBuffer) encode() []byte {
	resp := http.Response{
		StatusCode:    cmp.Or(w.status, http.StatusOK),
		ProtoMajor:    1,
		ProtoMinor:    1,
		Header:        w.header,
		ContentLength: int64(w.body.Len()),
		Body:          io.NopCloser(&w.body),
	}

	var b bytes.Buffer
	_ = resp.Write(&b) // an in-memory write cannot fail
	return b.Bytes()
}
