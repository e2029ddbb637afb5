package adminclient

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"
	"syscall"
)

const (
	useHTTP  = "use http://"
	useHTTPS = "use https:// with --cacert, --cert and --key, as for etcdctl"
)

// A TLSError says that the TLS settings of a Client do not suit an endpoint.
type TLSError struct {
	// Cause and Remedy are clauses that do not name the endpoint.
	Cause  string
	Remedy string
	Err    error
}

// Error implements the error interface.
func (e *TLSError) Error() string { return fmt.Sprintf("%v: %s", e.Err, e.Remedy) }

// Unwrap returns Err.
func (e *TLSError) Unwrap() error { return e.Err }

func needsTLS(err error) error {
	return &TLSError{Cause: "the members require TLS", Remedy: useHTTPS, Err: err}
}

func lacksTLS(err error) error {
	return &TLSError{Cause: "the members do not use TLS", Remedy: useHTTP, Err: err}
}

// WithHint appends a suggested fix to err if err is a common connection or TLS error.
func WithHint(err error) error {
	urlErr := &url.Error{}
	if errors.As(err, &urlErr) {
		err = urlErr.Err // drop the URL, which the caller adds
	}
	if mismatch := explainTLS(err); mismatch != nil {
		return mismatch
	}

	var hint string
	switch {
	case errors.Is(err, context.DeadlineExceeded) || strings.Contains(err.Error(), "Client.Timeout"):
		hint = "request timed out: check for a stalled member or a firewall, or increase --command-timeout"
	case errors.Is(err, syscall.ECONNREFUSED):
		hint = "is the member running, and is this one of its --listen-client-urls?"
	case errors.Is(err, io.EOF) && strings.HasPrefix(urlErr.URL, "https:"):
		// etcd closes a connection whose protocol it does not recognize, and so does a URL that serves only gRPC.
		hint = "if the member has --listen-client-http-urls, pass that URL; " +
			"otherwise the endpoint does not use TLS: " + useHTTP
	case errors.Is(err, io.EOF):
		hint = "the endpoint requires TLS: " + useHTTPS
	default:
		return err
	}
	return fmt.Errorf("%w: %s", err, hint)
}

// explainTLS returns a *TLSError if only the TLS settings can have caused err, and otherwise nil.
func explainTLS(err error) error {
	if err == nil {
		return nil
	}

	// Several of these errors can be recognized only by their text.
	has := func(text string) bool { return strings.Contains(err.Error(), text) }
	_, unverified := errors.AsType[*tls.CertificateVerificationError](err)

	e := &TLSError{Err: err}
	switch {
	case has("malformed HTTP response"):
		return needsTLS(fmt.Errorf("%w: the endpoint requires TLS", err))
	case has("HTTP response to HTTPS client"):
		return lacksTLS(fmt.Errorf("%w: the endpoint does not use TLS", err))
	case has("unknown authority"):
		e.Cause = "the members' certificates are from an unknown CA"
		e.Remedy = "pass the members' CA bundle with --cacert"
	case unverified:
		e.Cause = "the members' certificates are not valid here"
		e.Remedy = "use a host that the member's certificate names, and check that it has not expired"
	case has("certificate required"):
		e.Cause = "the members require a client certificate"
		e.Remedy = "pass --cert and --key"
	case has("unknown certificate authority"):
		e.Cause = "the client's certificate is from a CA that the members do not trust"
		e.Remedy = "use a --cert from a CA in the members' --trusted-ca-file"
	case has("expired certificate"):
		e.Cause = "the client's certificate has expired or is not valid yet"
		e.Remedy = "renew the file of --cert, or correct the members' clocks"
	case has("bad certificate"):
		e.Cause = "the members do not accept the client's certificate"
		e.Remedy = "pass --cert and --key, with a certificate that is meant for clients and has not been revoked"
	default:
		return nil
	}
	return e
}
