package sharedport

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"log"
	"math"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"

	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/internal/dev/testcert"
)

const (
	serverHost = "10.0.0.1"
	serverAddr = serverHost + ":2379"
	clientName = "client.example"
	// windowBytes is the window that etcd-dv chooses by default.
	windowBytes = 2 << 20
)

var (
	authority = testcert.NewAuthority("test")
	serverTLS = withH2(authority.Config(serverHost))
	clientTLS = withH2(authority.Config(clientName))
)

func withH2(cfg *tls.Config) *tls.Config {
	cfg.NextProtos = []string{http2.NextProtoTLS}
	cfg.ServerName = serverHost
	return cfg
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A service tells its clients who they are, and which server has served them.
type service struct {
	testpb.UnimplementedTestServiceServer
	release chan struct{} // ends the calls of EmptyCall
}

func (service) UnaryCall(ctx context.Context, req *testpb.SimpleRequest) (*testpb.SimpleResponse, error) {
	p, _ := peer.FromContext(ctx)
	resp := &testpb.SimpleResponse{
		Username: p.AuthInfo.(credentials.TLSInfo).State.VerifiedChains[0][0].Subject.CommonName,
		ServerId: "grpc",
		Payload:  &testpb.Payload{Body: make([]byte, req.ResponseSize)},
	}
	if ctx.Value(http.ServerContextKey) != nil {
		resp.ServerId = "http"
	}
	return resp, nil
}

// EmptyCall ignores its context, like a handler that waits for a disk.
func (s service) EmptyCall(context.Context, *testpb.Empty) (*testpb.Empty, error) {
	<-s.release
	return new(testpb.Empty), nil
}

// A port is a TLS port that serves gRPC and HTTP as etcd does. It must be used in a synctest bubble.
type port struct {
	t       *testing.T
	network *memnet.Network
	dial    memnet.DialFunc
	http    *http.Server
	grpc    *grpc.Server
	release chan struct{}
}

type portConfig struct {
	stock bool // do without this package
}

func startPort(t *testing.T, cfg portConfig) *port {
	p := &port{t: t, network: new(memnet.Network), release: make(chan struct{})}
	raw, _, err := p.network.Attach("https://" + serverAddr)
	check(t, err)
	_, p.dial, err = p.network.Attach("https://10.0.0.2:1")
	check(t, err)

	// These are etcd's options, which have no effect under net/http.
	opts := []grpc.ServerOption{
		grpc.Creds(credentials.NewTLS(serverTLS)),
		grpc.MaxConcurrentStreams(math.MaxUint32),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 2 * time.Hour, Timeout: 20 * time.Second}),
	}
	if !cfg.stock {
		opts = append(opts, ServerOptions(windowBytes)...)
	}
	p.grpc = grpc.NewServer(opts...)
	testpb.RegisterTestServiceServer(p.grpc, service{release: p.release})

	p.http = &http.Server{
		ErrorLog: log.New(io.Discard, "", 0),
		HTTP2:    &http.HTTP2Config{MaxConcurrentStreams: math.MaxInt32},
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.Header.Get("Content-Type"), "application/grpc") {
				p.grpc.ServeHTTP(w, r)
			}
		}),
	}
	var l net.Listener = handshaker{tls.NewListener(raw, serverTLS)}
	if !cfg.stock {
		l = NewListener(l, p.http, p.grpc)
	}
	go p.http.Serve(l)

	t.Cleanup(func() {
		close(p.release)
		p.stop(time.Minute)
		p.network.Close()
		time.Sleep(time.Minute) // gRPC lingers on closed connections.
	})
	return p
}

// stop stops the servers as etcd does, and returns the result of Shutdown.
func (p *port) stop(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	defer p.grpc.Stop()
	return p.http.Shutdown(ctx)
}

// A handshaker returns only connections whose handshake is complete, as etcd's listener does.
type handshaker struct{ net.Listener }

func (l handshaker) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil || c.(*tls.Conn).Handshake() == nil {
			return c, err
		}
		c.Close()
	}
}

// A client is a client of grpc-go.
type client struct {
	testpb.TestServiceClient
	conn *grpc.ClientConn
}

func (p *port) client(opts ...grpc.DialOption) client {
	opts = append(opts,
		grpc.WithTransportCredentials(credentials.NewTLS(clientTLS)), grpc.WithContextDialer(p.dial), grpc.WithIdleTimeout(0))
	conn, err := grpc.NewClient("passthrough:///"+serverAddr, opts...)
	check(p.t, err)
	p.t.Cleanup(func() { conn.Close() })
	return client{TestServiceClient: testpb.NewTestServiceClient(conn), conn: conn}
}

func (c client) wantServer(t *testing.T, want string) {
	t.Helper()
	resp, err := c.UnaryCall(t.Context(), new(testpb.SimpleRequest))
	check(t, err)
	if resp.ServerId != want || resp.Username != clientName {
		t.Fatalf("%q has served %q, want %q and %q", resp.ServerId, resp.Username, want, clientName)
	}
}

// A script builds the bytes that a client sends. Its framer cannot fail, because it writes to memory.
type script struct {
	bytes.Buffer
	*http2.Framer
	block   bytes.Buffer
	encoder *hpack.Encoder
}

func newScript() *script {
	s := new(script)
	s.Framer = http2.NewFramer(&s.Buffer, nil)
	s.encoder = hpack.NewEncoder(&s.block)
	s.WriteString(http2.ClientPreface)
	return s
}

// greet adds what grpc-go sends before its first request.
func (s *script) greet() *script {
	s.WriteSettings()
	s.WriteSettingsAck()
	return s
}

func (s *script) headers(stream uint32, fields []hpack.HeaderField) *script {
	s.block.Reset()
	for _, f := range fields {
		s.encoder.WriteField(f)
	}
	s.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: s.block.Bytes(), EndHeaders: true})
	return s
}

// call adds a call with an empty message.
func (s *script) call(stream uint32, method string) *script {
	s.headers(stream, grpcGoFields(method))
	s.WriteData(stream, true, make([]byte, 5))
	return s
}

func grpcGoFields(method string) []hpack.HeaderField {
	return []hpack.HeaderField{
		{Name: ":method", Value: "POST"},
		{Name: ":scheme", Value: "https"},
		{Name: ":path", Value: "/grpc.testing.TestService/" + method},
		{Name: ":authority", Value: serverAddr},
		{Name: "content-type", Value: "application/grpc"},
		{Name: "user-agent", Value: "grpc-go/1.26.0"},
		{Name: "te", Value: "trailers"},
	}
}

// A rawClient sends a script, and reacts to nothing.
type rawClient struct {
	*script
	t      *testing.T
	conn   *tls.Conn
	frames *http2.Framer
}

func (p *port) rawClient() *rawClient {
	raw, err := p.dial(p.t.Context(), serverAddr)
	check(p.t, err)
	conn := tls.Client(raw, clientTLS)
	check(p.t, conn.Handshake())
	p.t.Cleanup(func() { conn.Close() })

	// Like grpc-go, the client lets the server send its settings first.
	time.Sleep(time.Millisecond)
	return &rawClient{script: newScript(), t: p.t, conn: conn, frames: http2.NewFramer(nil, conn)}
}

// flush sends the script so far, and lets the server react.
func (c *rawClient) flush() {
	_, err := c.WriteTo(c.conn)
	check(c.t, err)
	time.Sleep(time.Millisecond)
}

// receive returns the frames that arrive within the given time, and whether the server has closed the connection.
func (c *rawClient) receive(within time.Duration) (frames []frame, closed bool) {
	c.conn.SetReadDeadline(time.Now().Add(within))
	for {
		f, err := c.frames.ReadFrame()
		if err != nil {
			timeout, ok := err.(net.Error)
			return frames, !ok || !timeout.Timeout()
		}
		got := frame{kind: f.Header().Type, stream: f.Header().StreamID}
		if goAway, ok := f.(*http2.GoAwayFrame); ok {
			got.stream = goAway.LastStreamID
		}
		frames = append(frames, got)
	}
}

// A frame summarizes a frame. The stream of a GOAWAY frame is the last one that the server accepts.
type frame struct {
	kind   http2.FrameType
	stream uint32
}

func hasKind(frames []frame, kind http2.FrameType) bool {
	return slices.ContainsFunc(frames, func(f frame) bool { return f.kind == kind })
}
