package sharedport

import (
	"bytes"
	"io"
	"strings"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

const (
	// maxFrameBytes is the size of the largest frame that grpc-go sends. It bounds the buffers of a greeting.
	maxFrameBytes = 16 << 10
	// headerTableBytes is the initial size of HPACK's dynamic table.
	headerTableBytes = 4096
)

// A verdict says which server should serve a connection.
type verdict int

const (
	undecided verdict = iota
	useHTTP
	useGRPC
)

// A greetingState names the last step that a client has taken. grpc-go takes them in this order.
type greetingState int

const (
	connected greetingState = iota
	sentPreface
	sentSettings
	sentWindow // optional
	sentAck
)

// A greeting reads what a client sends up to its first request, and decides whether the client is grpc-go.
type greeting struct {
	src    io.Reader // copies to last
	framer *http2.Framer
	state  greetingState
	last   bytes.Buffer

	// replay holds what gRPC's server must read: the preface, the client's settings and window, and its request.
	replay []byte
	// stream is the ID of that request.
	stream uint32
}

func newGreeting(r io.Reader) *greeting {
	g := new(greeting)
	g.src = io.TeeReader(r, &g.last)
	g.framer = http2.NewFramer(nil, g.src)
	g.framer.SetMaxReadFrameSize(maxFrameBytes)
	return g
}

// next reads the preface or one frame, and returns the bytes that it has consumed. They are valid until the next
// call. An error results in useHTTP, and net/http then meets it too.
func (g *greeting) next() ([]byte, verdict) {
	g.last.Reset()
	read := g.readFrame
	if g.state == connected {
		read = g.readPreface
	}
	v := read()
	return g.last.Bytes(), v
}

func (g *greeting) readPreface() verdict {
	preface := make([]byte, len(http2.ClientPreface))
	if _, err := io.ReadFull(g.src, preface); err != nil || string(preface) != http2.ClientPreface {
		return useHTTP
	}
	g.keep(sentPreface)
	return undecided
}

func (g *greeting) readFrame() verdict {
	frame, err := g.framer.ReadFrame()
	if err != nil {
		return useHTTP
	}

	switch f := frame.(type) {
	case *http2.SettingsFrame:
		if g.state == sentPreface && isGRPCGoSettings(f) {
			g.keep(sentSettings)
			return undecided
		}
		if f.IsAck() && (g.state == sentSettings || g.state == sentWindow) {
			g.state = sentAck
			return undecided
		}

	case *http2.WindowUpdateFrame:
		if g.state == sentSettings && f.StreamID == 0 {
			g.keep(sentWindow)
			return undecided
		}

	case *http2.PingFrame:
		// net/http answers. If the connection moves before it has, the settings of gRPC's server serve as the
		// answer, because grpc-go takes any frame as a sign of life.
		if g.state == sentAck {
			return undecided
		}

	case *http2.HeadersFrame:
		// Unlike most HTTP clients, grpc-go sends no request before it has acknowledged the server's settings.
		if g.state == sentAck && isGRPCGoRequest(f) {
			g.keep(sentAck)
			g.stream = f.StreamID
			return useGRPC
		}
	}
	return useHTTP
}

// keep adds the bytes that were last read to the replay, and enters the given state.
func (g *greeting) keep(state greetingState) {
	g.replay = append(g.replay, g.last.Bytes()...)
	g.state = state
}

// isGRPCGoSettings reports whether f has only settings that grpc-go can send. Most HTTP clients and proxies
// send others, such as ENABLE_PUSH.
func isGRPCGoSettings(f *http2.SettingsFrame) bool {
	for i := range f.NumSettings() {
		if id := f.Setting(i).ID; id != http2.SettingInitialWindowSize && id != http2.SettingMaxHeaderListSize {
			return false
		}
	}
	return !f.IsAck() && !f.HasDuplicates()
}

// requestFields lists the fields with which grpc-go begins every request, and a text that each value contains.
var requestFields = [...]struct{ name, contains string }{
	{":method", "POST"},
	{":scheme", "http"},
	{":path", "/"},
	{":authority", ""},
	{"content-type", "application/grpc"},
	{"user-agent", "grpc-go/"},
	{"te", "trailers"},
}

// isGRPCGoRequest reports whether grpc-go has encoded f, the first request of a connection.
//
// A proxy can forward all fields in their order, but it compresses them anew, and HPACK leaves an encoder many
// choices. The fields must therefore also be encoded as Go's encoder does it.
func isGRPCGoRequest(f *http2.HeadersFrame) bool {
	if f.Flags != http2.FlagHeadersEndHeaders || f.StreamID%2 == 0 {
		return false
	}

	fields := make([]hpack.HeaderField, 0, len(requestFields))
	decoder := hpack.NewDecoder(headerTableBytes, func(field hpack.HeaderField) {
		if len(fields) < len(requestFields) {
			fields = append(fields, field)
		}
	})
	block := f.HeaderBlockFragment()
	if _, err := decoder.Write(block); err != nil || decoder.Close() != nil || len(fields) < len(requestFields) {
		return false
	}

	var encoded bytes.Buffer
	encoder := hpack.NewEncoder(&encoded)
	for i, want := range requestFields {
		field := fields[i]
		if field.Name != want.name || !strings.Contains(field.Value, want.contains) || encoder.WriteField(field) != nil {
			return false
		}
	}
	return bytes.HasPrefix(block, encoded.Bytes())
}
