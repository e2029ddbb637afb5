package bootstrap

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
)

// ErrTLSFiles is wrapped by an error of TryDial that concerns only this member's next process.
var ErrTLSFiles = errors.New("the present TLS files would not work after a restart")

var errOtherServer = errors.New("another member or server responds at this address")

// TryDial finds out whether this member could still connect to the peer if the open connections were gone. It
// sends one request on a new connection, which it then closes. It returns nil if the peer responds at any of its
// URLs, and otherwise the error of each. It takes up to Config.ReadTimeout per URL, and changes no state.
//
// A handshake alone would not do. With TLS 1.3, a client learns only from its first read that its certificate
// was refused, and etcd logs connections that end too early.
func (p *Peer) TryDial(ctx context.Context) error {
	var failures error
	for _, u := range p.urls.fromPicked() {
		err := p.tryURL(ctx, u)
		if err == nil {
			return nil
		}

		// The result goes into one line of a log or a report, which errors.Join would break.
		err = fmt.Errorf("%s: %w", u.String(), err)
		if failures != nil {
			err = fmt.Errorf("%w; %w", failures, err)
		}
		failures = err
	}
	return failures
}

func (p *Peer) tryURL(ctx context.Context, u url.URL) error {
	timeout := p.l.cfg.ReadTimeout
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("timeout after %v", timeout))
	defer cancel()

	ctx = context.WithValue(ctx, unhedgedKey{}, true)
	ctx = context.WithValue(ctx, requestKey{}, ctx)
	resp, err := p.l.askInstance(ctx, p.id, u)
	if err != nil && isCutShort(err) {
		// That is all that a client sees if its certificate is revoked or does not fit its address.
		return fmt.Errorf("%w: the peer's log may say why it closed the connection", err)
	}
	if err != nil {
		return err
	}

	if err := p.checkResponder(resp); err != nil {
		return err
	}
	if err := p.l.cfg.verify(p.id, resp.TLS); err != nil {
		return err
	}
	if usesTLS(u) {
		return p.l.checkCurrentRoots(resp.TLS)
	}
	return nil
}

// checkResponder returns an error unless the response to askInstance comes from the peer.
func (p *Peer) checkResponder(resp *http.Response) error {
	hasMesh := resp.Header.Get(versionHeader) != ""
	switch {
	case resp.Header.Get(instanceHeader) != "":
		return nil
	case !hasMesh && resp.StatusCode != http.StatusNotFound:
		return fmt.Errorf("a proxy or another server responds with %s", resp.Status)
	case hasMesh || p.Dialed():
		return errOtherServer
	}
	return nil // Stock etcd does not know the path, and cannot be identified by it.
}

// checkCurrentRoots returns an error if this member would reject a server's certificate after a restart. etcd
// reads its own certificate for each connection, but the trusted CAs only when it starts.
func (l *Local) checkCurrentRoots(state *tls.ConnectionState) error {
	loaded := l.dialer.TLSClientConfig
	if loaded == nil || state == nil || len(state.VerifiedChains) == 0 {
		return nil // The client does not use the CAs.
	}

	current, err := l.cfg.ClientTLS()
	if err != nil {
		return fmt.Errorf("%w: %w", ErrTLSFiles, err)
	}
	if current == nil || current.RootCAs.Equal(loaded.RootCAs) {
		return nil
	}

	options := x509.VerifyOptions{Roots: current.RootCAs, Intermediates: x509.NewCertPool()}
	for _, cert := range state.PeerCertificates[1:] {
		options.Intermediates.AddCert(cert)
	}
	if _, err := state.PeerCertificates[0].Verify(options); err != nil {
		return fmt.Errorf("%w: the changed CA file does not accept the peer's certificate: %w", ErrTLSFiles, err)
	}
	return nil
}
