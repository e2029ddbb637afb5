package sharedport

import (
	"bytes"
	"slices"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// otherClients returns scripts that each differ from grpc-go's in one respect.
func otherClients() map[string]func(*script) {
	withFields := func(change func([]hpack.HeaderField)) func(*script) {
		return func(s *script) {
			fields := grpcGoFields("EmptyCall")
			change(fields)
			s.greet().headers(1, fields)
		}
	}
	return map[string]func(*script){
		"wrong preface": func(s *script) { s.greet().call(1, "EmptyCall").Bytes()[0] = 'X' },
		"push setting": func(s *script) {
			s.WriteSettings(http2.Setting{ID: http2.SettingEnablePush})
			s.WriteSettingsAck()
			s.call(1, "EmptyCall")
		},
		"request before the acknowledgment": func(s *script) {
			s.WriteSettings()
			s.call(1, "EmptyCall").WriteSettingsAck()
		},
		"second settings": func(s *script) {
			s.greet().WriteSettings()
			s.call(1, "EmptyCall")
		},
		"late window": func(s *script) {
			s.greet().WriteWindowUpdate(0, 1)
			s.call(1, "EmptyCall")
		},
		"priority": func(s *script) {
			s.greet().WritePriority(3, http2.PriorityParam{})
			s.call(1, "EmptyCall")
		},
		"large frame":    func(s *script) { s.greet().WriteString("\x00\x40\x01\x01\x04\x00\x00\x00\x01") },
		"even stream":    func(s *script) { s.greet().headers(2, grpcGoFields("EmptyCall")) },
		"too few fields": func(s *script) { s.greet().headers(1, grpcGoFields("EmptyCall")[:6]) },
		"content type":   withFields(func(f []hpack.HeaderField) { f[4].Value = "application/json" }),
		"user agent":     withFields(func(f []hpack.HeaderField) { f[5].Value = "grpc-node-js/1.14.0" }),
		"order":          withFields(func(f []hpack.HeaderField) { f[2], f[3] = f[3], f[2] }),
		"compression": func(s *script) {
			// This changes only the size of the dynamic table.
			s.encoder.SetMaxDynamicTableSize(100)
			s.greet().call(1, "EmptyCall")
		},
	}
}

// decide runs a greeting to its verdict, and returns it with all bytes that it has consumed.
func decide(input *bytes.Reader) (g *greeting, consumed []byte, v verdict) {
	g = newGreeting(input)
	for v == undecided {
		var last []byte
		last, v = g.next()
		consumed = append(consumed, last...)
	}
	return g, consumed, v
}

func TestAnyDifferenceFromGRPCGoSelectsNetHTTP(t *testing.T) {
	if _, _, v := decide(bytes.NewReader(newScript().greet().call(1, "EmptyCall").Bytes())); v != useGRPC {
		t.Errorf("without a difference, got verdict %d", v)
	}
	for name, write := range otherClients() {
		s := newScript()
		write(s)
		if _, _, v := decide(bytes.NewReader(s.Bytes())); v != useHTTP {
			t.Errorf("%s: got verdict %d", name, v)
		}
	}
}

func addSeeds(f *testing.F, add func([]byte)) {
	f.Helper()
	add(newScript().greet().call(1, "EmptyCall").Bytes())
	for _, write := range otherClients() {
		s := newScript()
		write(s)
		add(s.Bytes())
	}
}

func FuzzGreetingLosesNoBytes(f *testing.F) {
	addSeeds(f, func(input []byte) { f.Add(input) })
	f.Fuzz(func(t *testing.T, input []byte) {
		r := bytes.NewReader(input)
		g, consumed, v := decide(r)
		if !bytes.Equal(consumed, input[:len(input)-r.Len()]) {
			t.Fatalf("the greeting returned %q, and left %d bytes", consumed, r.Len())
		}
		if len(g.replay) > 2*maxFrameBytes {
			t.Fatalf("the greeting keeps %d bytes", len(g.replay))
		}
		if v != useGRPC {
			return
		}

		frames := headersOf(g.replay[len(http2.ClientPreface):])
		if last := frames[len(frames)-1]; frames[0].Type != http2.FrameSettings || last.StreamID != g.stream {
			t.Fatalf("the replay has the frames %v, want settings first and stream %d last", frames, g.stream)
		}
	})
}

// headersOf returns the headers that package http2 finds in a series of frames.
func headersOf(input []byte) (headers []http2.FrameHeader) {
	for r := bytes.NewBuffer(input); ; {
		h, err := http2.ReadFrameHeader(r)
		if err != nil {
			return headers
		}
		headers = append(headers, http2.FrameHeader{Type: h.Type, Flags: h.Flags, Length: h.Length, StreamID: h.StreamID})
		r.Next(int(h.Length))
	}
}

func FuzzScannerFindsTheSameFramesInAnyPieces(f *testing.F) {
	addSeeds(f, func(input []byte) { f.Add(input[len(http2.ClientPreface):], uint8(3)) })
	f.Fuzz(func(t *testing.T, input []byte, size uint8) {
		var s scanner
		var got []http2.FrameHeader
		for piece := range slices.Chunk(input, int(size)+1) {
			s.scanAll(piece, func(h http2.FrameHeader) { got = append(got, h) })
		}
		if want := headersOf(input); !slices.Equal(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	})
}
