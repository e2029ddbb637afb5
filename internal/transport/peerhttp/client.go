package peerhttp

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

const (
	// repeatEvery is how often a request is repeated until its response is complete.
	repeatEvery = time.Second
	// maxAttempts limits the attempts at a GET request while the route keeps changing.
	maxAttempts = 4
)

// A call is a request that waits for its response. Link.mu guards it.
type call struct {
	run      uint64 // identifies the handler invocation whose response is arriving
	response []byte
	complete bool
	done     context.CancelFunc // called when the response is complete
}

// RoundTrip sends req to the peer as frames if the route allows it, and through the round tripper
// direct otherwise. It reads the whole response before it returns.
//
// If the peer restarts, or the route switches between these two ways, RoundTrip retries a GET
// request. Any other request fails with [ErrRouteChanged].
func (l *Link) RoundTrip(req *http.Request, direct http.RoundTripper) (*http.Response, error) {
	// The body is buffered, because it may be sent more than once.
	var body []byte
	if req.Body != nil {
		var err error
		body, err = readAll(req.Body, maxBody)
		if err != nil {
			return nil, fmt.Errorf("read request for member %s: %w", l.cfg.Peer, err)
		}
	}

	for n := 1; ; n++ {
		resp, err := l.attempt(req, body, direct)
		mayRepeat := errors.Is(err, ErrRouteChanged) && req.Method == http.MethodGet
		if !mayRepeat || n == maxAttempts {
			return resp, err
		}
	}
}

// attempt sends req with the given body, and gives up when the current epoch ends.
func (l *Link) attempt(req *http.Request, body []byte, direct http.RoundTripper) (resp *http.Response, err error) {
	l.mu.Lock()
	_, framed := l.route.server()
	epoch := l.epoch
	l.mu.Unlock()

	ctx, cancel := context.WithCancelCause(req.Context())
	defer cancel(nil)
	defer context.AfterFunc(epoch, func() { cancel(ErrRouteChanged) })()

	req = req.WithContext(ctx) // This is a copy, so the caller's request stays as it is.
	req.Body = nil
	req.ContentLength = int64(len(body))
	if len(body) > 0 {
		req.Body = io.NopCloser(bytes.NewReader(body))
	}

	l.cfg.Sent(framed)
	if framed {
		resp, err = l.exchange(req)
	} else {
		resp, err = buffer(direct.RoundTrip(req))
	}

	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return resp, err
}

// exchange sends req as frames and waits for the response.
func (l *Link) exchange(req *http.Request) (*http.Response, error) {
	var encoded bytes.Buffer
	if err := req.Write(&encoded); err != nil {
		return nil, fmt.Errorf("encode request for member %s: %w", l.cfg.Peer, err)
	}
	if encoded.Len() > maxBody {
		return nil, fmt.Errorf("request for member %s has %d bytes, the limit is %d", l.cfg.Peer, encoded.Len(), maxBody)
	}

	ctx, done := context.WithCancel(req.Context())
	defer done()
	h := header{kind: kindRequest, request: l.nextID(), total: encoded.Len()}
	c := &call{done: done}
	l.mu.Lock()
	l.calls[h.request] = c
	l.mu.Unlock()

	// A complete response cancels ctx, which ends the loop.
	for l.deliver(ctx, h, encoded.Bytes()) == nil {
		pause(ctx, nil, repeatEvery)
	}

	l.mu.Lock()
	delete(l.calls, h.request)
	l.mu.Unlock()
	if !c.complete {
		return nil, context.Cause(ctx)
	}

	resp, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(c.response)), req)
	if err != nil {
		return nil, fmt.Errorf("decode response of member %s: %w", l.cfg.Peer, err)
	}
	return resp, nil
}

// receiveResponse adds a part of a response to the pending request. It ignores duplicates. If the
// server ran its handler twice for the request, parts of the two responses are never mixed.
func (l *Link) receiveResponse(h header, body []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()

	c := l.calls[h.request]
	if c == nil || c.complete {
		return
	}

	if h.offset == 0 && h.run != c.run {
		// The handler has run again, and its new response replaces the incomplete one.
		c.run = h.run
		c.response = nil
	}
	if h.run != c.run || h.offset != len(c.response) {
		return
	}

	c.response = append(c.response, body...)
	if len(c.response) == h.total {
		c.complete = true
		c.done()
	}
}

// buffer reads the response of a round trip into memory, so that its body stays readable after the
// request's context is canceled.
func buffer(resp *http.Response, err error) (*http.Response, error) {
	if err != nil {
		return nil, err
	}

	body, err := readAll(resp.Body, maxResponse)
	if err != nil {
		return nil, fmt.Errorf("read response: %w", err)
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

// readAll reads and closes r.
func readAll(r io.ReadCloser, limit int64) ([]byte, error) {
	defer r.Close()
	b, err := io.ReadAll(io.LimitReader(r, limit+1))
	if int64(len(b)) > limit {
		return nil, fmt.Errorf("body is larger than %d bytes", limit)
	}
	return b, err
}
