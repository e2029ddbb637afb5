package sidecar

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

const (
	// protocol changes with the format of reports.
	protocol = "raftdv-sidecar/1"
	// linkTimeout is the silence after which a connection is given up; redialEvery is the pause before the next one.
	linkTimeout    = time.Second
	redialInterval = 200 * time.Millisecond
	// maxSubscribers bounds the connections of others that get reports.
	maxSubscribers = 128
)

// links carry reports as datagrams of QUIC. As in rafthttp the dialler receives: a report comes from whoever has a certificate
// for the host of a member's peer URL, and goes to whoever could be a peer.
type links struct {
	quic *quic.Transport
	// files are the member's peer certificate. They are read for each connection, and so again when they are renewed.
	files func() transport.TLSInfo
	// selfSigned stands in if there is none: then nobody is verified, as nobody is by etcd.
	selfSigned tls.Certificate

	mu          sync.Mutex
	subscribers map[chan []byte]bool // each holds the newest report
}

var quicConfig = &quic.Config{EnableDatagrams: true, MaxIdleTimeout: linkTimeout, HandshakeIdleTimeout: linkTimeout, MaxIncomingStreams: -1, MaxIncomingUniStreams: -1, DisablePathMTUDiscovery: true, InitialPacketSize: 1200}

func newLinks(at *net.UDPAddr, files func() transport.TLSInfo) (*links, error) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	cert, err := x509.CreateCertificate(rand.Reader, new(x509.Certificate), new(x509.Certificate), public, private)
	if err != nil {
		return nil, err
	}
	conn, err := net.ListenUDP("udp", at)
	if err != nil {
		return nil, fmt.Errorf("port for observers: %w: is one running already? If not, give all of them another --port", err)
	}
	return &links{quic: &quic.Transport{Conn: conn}, files: files, selfSigned: tls.Certificate{Certificate: [][]byte{cert}, PrivateKey: private}, subscribers: map[chan []byte]bool{}}, nil
}

func (l *links) close() {
	l.quic.Close()
	l.quic.Conn.Close()
}

func (l *links) serverTLS(*tls.ClientHelloInfo) (c *tls.Config, err error) {
	c = &tls.Config{Certificates: []tls.Certificate{l.selfSigned}}
	if files := l.files(); !files.Empty() {
		if c, err = files.ServerConfig(); err != nil {
			return nil, err
		}
	}
	c.NextProtos, c.SessionTicketsDisabled = []string{protocol}, true
	return c, nil
}

// clientTLS is as the member's own towards peers.
func (l *links) clientTLS() (*tls.Config, error) {
	if files := l.files(); !files.Empty() {
		return files.ClientConfig()
	}
	return &tls.Config{InsecureSkipVerify: true}, nil
}

// serve sends reports to those who dial, until ctx ends.
func (l *links) serve(ctx context.Context) error {
	listener, err := l.quic.Listen(&tls.Config{GetConfigForClient: l.serverTLS}, quicConfig)
	if err != nil {
		return err
	}
	defer listener.Close()
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		conn, err := listener.Accept(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("port for observers: %w", err)
		}
		wg.Go(func() { l.feed(ctx, conn) })
	}
}

func (l *links) feed(ctx context.Context, conn *quic.Conn) {
	defer func() { _ = conn.CloseWithError(0, "") }()
	defer context.AfterFunc(ctx, func() { _ = conn.CloseWithError(0, "") })()
	newest := make(chan []byte, 1)
	l.mu.Lock()
	room := len(l.subscribers) < maxSubscribers
	if room {
		l.subscribers[newest] = true
	}
	l.mu.Unlock()
	for room {
		select {
		case b := <-newest:
			room = conn.SendDatagram(b) == nil
		case <-conn.Context().Done():
			room = false
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.subscribers, newest)
}

// publish never blocks.
func (l *links) publish(report []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for newest := range l.subscribers {
		select {
		case <-newest:
		default:
		}
		newest <- report
	}
}

// explain says what the usual ends of a connection mean.
func explain(err error) error {
	if e, ok := errors.AsType[*quic.ApplicationError](err); ok && e.Remote {
		return errors.New("it has closed the connection, as it does when it ends")
	}
	if _, ok := errors.AsType[*quic.IdleTimeoutError](err); ok {
		return fmt.Errorf("%w: does it run, and do the firewalls pass UDP on that port?", err)
	}
	return err
}

// receive dials an observer once, and hands over its reports until that fails.
func (l *links) receive(ctx context.Context, address string, take func([]byte) error) error {
	at, err := net.ResolveUDPAddr("udp", address)
	if err != nil {
		return err
	}
	secure, err := l.clientTLS()
	if err != nil {
		return err
	}
	secure.NextProtos = []string{protocol}
	secure.ServerName, _, _ = net.SplitHostPort(address)
	conn, err := l.quic.Dial(ctx, at, secure, quicConfig)
	if err != nil {
		return err
	}
	defer func() { _ = conn.CloseWithError(0, "") }()
	for {
		b, err := conn.ReceiveDatagram(ctx)
		if err == nil {
			err = take(b)
		}
		if err != nil {
			return err
		}
	}
}
