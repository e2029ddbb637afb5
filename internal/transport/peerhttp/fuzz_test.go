package peerhttp

import (
	"bytes"
	"net/http"
	"testing"

	"github.com/raftdv/dv/fabric"
)

func FuzzFrame(f *testing.F) {
	request := []byte("POST /leases HTTP/1.1\r\nHost: m\r\nContent-Length: 1\r\n\r\nx")
	f.Add(header{kind: kindRequest, total: len(request)}.encode(), request)
	f.Add(header{kind: kindResponse, run: 1, total: 2}.encode(), []byte("x"))

	f.Fuzz(func(t *testing.T, prefix, body []byte) {
		h, err := parseHeader(&fabric.Frame{Prefix: prefix, Body: body})
		if err != nil {
			return
		}
		if again := h.encode(); !bytes.Equal(again[1:], prefix[1:]) {
			t.Errorf("%x is encoded again as %x", prefix, again)
		}

		l := NewLink(t.Context(), Config{Handler: http.NotFoundHandler()})
		if h.kind == kindRequest {
			_, _ = l.handle(t.Context(), body)
			return
		}

		c := &call{done: func() {}}
		l.calls[h.request] = c
		l.receiveResponse(h, body)
		l.receiveResponse(h, body)
		if len(c.response) > len(body) {
			t.Error("a duplicate was added to the response")
		}
	})
}
