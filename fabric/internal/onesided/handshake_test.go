package onesided

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
)

// Whoever is not the peer that the session is with is refused, and told why.
func TestInvalidHelloIsRefused(t *testing.T) {
	host, r := newHost(), newRecorder()
	p := openPort(t, host, Config{Self: self, Incarnation: 1, MaxFrame: 64 << 10}, r)
	if err := p.connectLocal(dialer, Session{PeerIncarnation: 1, Key: testKey}); err != nil {
		t.Fatal(err)
	}
	m := host.open("stranger")
	dial := func(t *testing.T) Conn {
		c, err := m.Dial(self.String())
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	answer := func(t *testing.T, c Conn, says string) {
		b, err := c.Receive()
		if _, perr := parseHello(b); err != nil || !errors.Is(perr, ErrRefused) || !strings.Contains(perr.Error(), says) {
			t.Errorf("answer: %v, want %q", errors.Join(err, perr), says)
		}
		if _, err := c.Receive(); !errors.Is(err, io.EOF) {
			t.Errorf("the connection goes on: %v", err)
		}
		c.Close()
	}
	for name, tc := range map[string]struct {
		edit func(*hello, *[]byte)
		want string
	}{
		"another key":              {func(_ *hello, k *[]byte) { *k = []byte("another key altogether") }, "proof"},
		"no key":                   {func(_ *hello, k *[]byte) { *k = nil }, "proof"},
		"unknown member":           {func(h *hello, _ *[]byte) { h.from = 7 }, "not connected"},
		"member that should not":   {func(h *hello, _ *[]byte) { h.from = self + 1 }, "not connected"},
		"itself":                   {func(h *hello, _ *[]byte) { h.from = self }, "not connected"},
		"for another":              {func(h *hello, _ *[]byte) { h.to = 7 }, "speaks to"},
		"of another incarnation":   {func(h *hello, _ *[]byte) { h.fromInc = 2 }, "incarnation"},
		"for another incarnation":  {func(h *hello, _ *[]byte) { h.toInc = 2 }, "incarnation"},
		"link sequence 0":          {func(h *hello, _ *[]byte) { h.next[1] = 0 }, "link sequence 0"},
		"slots of odd size":        {func(h *hello, _ *[]byte) { h.layout.slot++ }, "slots of"},
		"slots of no size":         {func(h *hello, _ *[]byte) { h.layout.slot = 0 }, "slots of"},
		"no slots":                 {func(h *hello, _ *[]byte) { h.layout.slots[2] = 0 }, "slots in the bulk lane"},
		"frames of no size":        {func(h *hello, _ *[]byte) { h.layout.maxFrame = 0 }, "frames of"},
		"a segment beyond measure": {func(h *hello, _ *[]byte) { h.layout.slot, h.layout.slots[0] = maxSlot, maxSlots }, "segment of"},
		"more slots than memory":   {func(h *hello, _ *[]byte) { h.layout.slots[2]++ }, "memory of"},
		"other details":            {func(h *hello, _ *[]byte) { h.details = []byte{1} }, "details"},
		"a hello too long":         {func(h *hello, _ *[]byte) { h.details = make([]byte, MaxHello) }, "kind 1"},
	} {
		t.Run(name, func(t *testing.T) {
			c := dial(t)
			details, err := c.Prepare(p.layout.size())
			if err != nil {
				t.Fatal(err)
			}
			h := hello{from: dialer, fromInc: 1, to: self, toInc: 1, layout: p.layout, next: [fabric.Lanes]uint64{1, 1, 1}, details: details}
			key := testKey
			tc.edit(&h, &key)
			go c.SendHello(h.encode(key)) // the rest of what is too long is never read
			answer(t, c, tc.want)
		})
	}
	for name, b := range map[string][]byte{
		"garbage": []byte("GET / HTTP/1.1"), "short": {1}, "another version": {'d', 'V', 'o', 's', 9, 0, 1, 0},
		"a refusal": encodeRefusal(errors.New("no")), "another kind": appendPrelude(nil, 4), "half a hello": appendPrelude(nil, kindHello),
	} {
		t.Run(name, func(t *testing.T) {
			c := dial(t)
			if err := c.Send(b); err != nil {
				t.Fatal(err)
			}
			answer(t, c, "")
		})
	}
	r.await(t, "nothing", func() bool {
		if len(r.log) > 0 {
			t.Errorf("the handler was told: %q", r.log)
		}
		return true
	})
	l := newFaultyPeer(t, host, p) // the port still meets who is due
	r.await(t, "link up", func() bool { return r.link().Up })
	l.conn.Close()
	r.await(t, "link down", func() bool { return len(r.links) == 2 })
}
