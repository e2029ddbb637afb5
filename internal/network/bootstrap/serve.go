package bootstrap

import (
	"bufio"
	"crypto/hmac"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/limit"
	"github.com/raftdv/dv/internal/base/timing"
)

const (
	// upgradeTimeout limits reading the rest of an upgrade request and writing the response.
	upgradeTimeout = 5 * time.Second
	// refuseLogEvery is the minimum interval between log messages about rejected dials.
	refuseLogEvery = time.Second
	// routineFor is how long a restart or a membership change explains refusals. It is twice the time
	// for which the stream of a process that has vanished stays open.
	routineFor = 2 * maxControlTimeout
	// refusalGap is the pause that ends a series of refusals. A member redials several times a second.
	refusalGap = 2 * time.Second
)

// A refusal is an error response to a bootstrap request.
type refusal struct {
	status int
	err    error
	// routine is true if restarts or membership changes cause such refusals for a moment.
	routine bool
}

func refuse(status int, format string, args ...any) *refusal {
	return &refusal{status: status, err: fmt.Errorf(format, args...)}
}

func refuseRoutinely(status int, format string, args ...any) *refusal {
	return &refusal{status: status, err: fmt.Errorf(format, args...), routine: true}
}

// A refusalLog logs refused dials, which recur ten times a second. It is safe for concurrent use.
type refusalLog struct {
	began    timing.Instant // the first refusal of the current series
	last     timing.Instant
	informed timing.Instant
	warned   timing.Instant
}

// add logs a refusal. A routine one becomes a warning only if refusals continue for routineFor.
func (l *refusalLog) add(lg *slog.Logger, routine bool) {
	now := time.Now()
	if !l.last.Within(refusalGap) {
		l.began.Set(now)
	}
	l.last.Set(now)

	if routine && l.began.Within(routineFor) {
		if l.informed.Every(now, refuseLogEvery) {
			lg.Info("declined a dial, which is normal during a restart or a membership change")
		}
	} else if l.warned.Every(now, refuseLogEvery) {
		lg.Warn("refused a peer's control stream")
	}
}

// ServeHTTP serves the bootstrap requests of peers: control stream upgrades, authentication, requests
// for bulk and relay connections, duplicate probes, and the keep-alives of standby connections.
func (l *Local) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	maps.Copy(w.Header(), l.header())
	if headerSize(r.Header) > limit.MaxHeaderBytes {
		// The program's server may allow far larger headers, parts of which would be stored and logged.
		http.Error(w, "the request's header is too large", http.StatusRequestHeaderFieldsTooLarge)
		return
	}
	if l.serveDuplicateProbe(w, r) {
		return
	}
	if r.Method == http.MethodHead {
		w.WriteHeader(http.StatusNoContent)
		return
	}

	p, theirs, bad := l.admit(r)
	switch {
	case bad != nil:
	case r.Header.Get(proveHeader) != "":
		bad = p.acceptProof(w, theirs)
	case r.Header.Get(bulkHeader) != "":
		bad = p.serveBulk(w, r, theirs)
	case r.Header.Get(viaHeader) != "":
		bad = p.serveVia(w, r, theirs)
	default:
		bad = p.upgrade(w, r, theirs)
	}

	if bad != nil {
		l.logRefusal(p, r, bad)
		http.Error(w, bad.err.Error(), bad.status)
	}
}

// logRefusal logs why r was refused. p is nil unless r has passed admit.
func (l *Local) logRefusal(p *Peer, r *http.Request, bad *refusal) {
	lg := l.lg.With(
		slog.String("remote-peer-id", r.Header.Get(fromHeader)),
		slog.String("remote-addr", r.RemoteAddr),
		slog.Any("error", bad.err))

	// A rejected relay request is routine, because the peer tries several relays and not all of
	// them reach the destination.
	if p != nil && r.Header.Get(viaHeader) != "" {
		lg.Info("rejected a peer's relay request")
		return
	}

	// So is a request for a bulk connection that has overtaken the attachment of its control stream.
	if p != nil && r.Header.Get(bulkHeader) != "" {
		lg.Debug("rejected a peer's request for a bulk connection")
		return
	}

	// Each peer has its own limit, so that requests in other names cannot drown out its refusals.
	log := &l.refused
	if p != nil {
		log = &p.refused
	}
	log.add(lg, bad.routine)
}

// headerSize returns the total length of the names and values in h.
func headerSize(h http.Header) int {
	size := 0
	for name, values := range h {
		for _, value := range values {
			size += len(name) + len(value)
		}
	}
	return size
}

// admit checks that a request comes in the name of a peer and is meant for this member, and parses its
// hello.
func (l *Local) admit(r *http.Request) (*Peer, *hello, *refusal) {
	if r.Method != http.MethodGet {
		return nil, nil, refuse(http.StatusMethodNotAllowed, "Method Not Allowed")
	}
	if check := l.cfg.CheckHeader; check != nil {
		if err := check(r.Header); err != nil {
			return nil, nil, &refusal{status: http.StatusPreconditionFailed, err: err}
		}
	}
	if r.Header.Get(clusterHeader) != formatID(l.cfg.Cluster) {
		return nil, nil, &refusal{status: http.StatusPreconditionFailed, err: ErrClusterID}
	}

	// The certificate is checked before the program learns of the ID that the dialer claims.
	from, err := parseID(r.Header.Get(fromHeader))
	if err != nil {
		return nil, nil, refuse(http.StatusNotFound, "invalid from")
	}
	if err := l.cfg.verify(from, r.TLS); err != nil {
		return nil, nil, &refusal{status: http.StatusForbidden, err: err}
	}

	if l.cfg.Membership.IsRemoved(from) {
		return nil, nil, refuseRoutinely(http.StatusGone, "removed member")
	}

	p := l.peer(from)
	if p == nil {
		if urls := r.Header.Get(urlsHeader); urls != "" {
			l.cfg.Membership.DialedByUnknown(from, strings.Split(urls, ","))
		}
		return nil, nil, refuseRoutinely(http.StatusNotFound,
			"sender not found: this member has not applied the sender's membership change yet; the sender will retry")
	}

	if r.Header.Get(toHeader) != formatID(uint64(l.cfg.ID)) {
		return nil, nil, refuse(http.StatusPreconditionFailed,
			"to field mismatch: this URL belongs to member %s: correct the URLs of the peers", l.cfg.ID)
	}
	theirs, err := l.cfg.parseHello(r.Header.Get(helloHeader), from)
	if err != nil {
		return nil, nil, &refusal{status: http.StatusPreconditionFailed, err: err}
	}
	return p, theirs, nil
}

// upgrade hijacks the connection and attaches it to a stream port, which then sends frames to the
// peer on it.
func (p *Peer) upgrade(w http.ResponseWriter, r *http.Request, theirs *hello) *refusal {
	proven, err := p.checkProof(theirs)
	if err != nil {
		return &refusal{status: http.StatusForbidden, err: err}
	}
	if !proven && p.needsProof(theirs.Incarnation) {
		// If the peer has restarted, it needs this member's dial to obtain a token.
		p.limitDial()
		chans.Signal(p.redial)
		return refuseRoutinely(http.StatusConflict,
			"member %s still has an earlier connection: retry after this member has dialed it", p.id)
	}

	relayed := r.Header.Get(relayedHeader) != ""
	if relayed && p.l.cfg.Relay == nil {
		return refuse(http.StatusNotImplemented,
			"member %s does not accept relayed connections: relays are disabled", p.l.cfg.ID)
	}

	ours, priv, err := p.hello()
	if err != nil {
		return &refusal{status: http.StatusInternalServerError, err: err}
	}
	conn, rw, bad := p.l.hijack(w)
	if bad != nil {
		return bad
	}

	// From here on, no refusal can be written, and a failure closes the connection.
	p.keepToken(theirs)
	if !p.l.answerUpgrade(conn, rw, r, ours) {
		return nil
	}

	s := &controlStream{conn: conn, theirs: theirs, authenticated: proven, tls: usesTLS(p.l.cfg.URLs...)}
	s.agree(priv, tlsState(conn), r.Header.Get(helloHeader), ours.encode())

	if !p.enter() {
		conn.Close()
		return nil
	}
	defer p.wg.Done()

	attach := p.attachOutbound
	if relayed {
		attach = p.attachRelayedOutbound
	}
	err = attach(s, buffered(rw.Reader))
	if errors.Is(err, errOvertaken) {
		p.l.logRefusal(p, r, &refusal{err: err, routine: true})
	} else if err != nil {
		p.lg.Warn("failed to set up the control connection that the peer dialed", slog.Any("error", err))
	}
	return nil
}

// hijack takes over the connection from the HTTP server, and marks it with Config.Priority.
func (l *Local) hijack(w http.ResponseWriter) (net.Conn, *bufio.ReadWriter, *refusal) {
	hj, ok := w.(http.Hijacker)
	if !ok {
		return nil, nil, refuse(http.StatusInternalServerError,
			"the HTTP server does not support hijacking: serve peers over HTTP/1.1")
	}

	conn, rw, err := hj.Hijack()
	if err != nil {
		return nil, nil, refuse(http.StatusInternalServerError, "hijack: %w", err)
	}

	l.setPriority(conn, l.cfg.Priority)
	return conn, rw, nil
}

// dropBody discards the request body from a hijacked connection.
func dropBody(conn net.Conn, r *bufio.Reader, length int64) error {
	if length < 0 || length > int64(len(upgradeBody)) {
		return fmt.Errorf("upgrade request has an unexpected body of %d bytes", length)
	}

	if err := conn.SetReadDeadline(time.Now().Add(upgradeTimeout)); err != nil {
		return err
	}
	if _, err := r.Discard(int(length)); err != nil {
		return err
	}
	return conn.SetReadDeadline(time.Time{})
}

// answerUpgrade writes the 101 response on a hijacked connection. The argument ours is this
// member's handshake message, or nil for a relay or bulk connection. On failure, answerUpgrade
// closes the connection and returns false.
func (l *Local) answerUpgrade(conn net.Conn, rw *bufio.ReadWriter, r *http.Request, ours *hello) bool {
	answer := http.Response{StatusCode: http.StatusSwitchingProtocols, ProtoMajor: 1, ProtoMinor: 1, Header: l.header()}
	answer.Header.Set("Connection", "Upgrade")
	answer.Header.Set("Upgrade", upgradeToken)
	if ours != nil {
		answer.Header.Set(helloHeader, ours.encode())
	}

	err := dropBody(conn, rw.Reader, r.ContentLength)
	if err == nil {
		err = writeResponse(conn, rw.Writer, &answer)
	}
	if err != nil {
		conn.Close()
		l.lg.Debug("failed to send the upgrade response",
			slog.String("remote-peer-id", r.Header.Get(fromHeader)), slog.Any("error", err))
	}
	return err == nil
}

// writeResponse writes resp to a hijacked connection, whose buffer is w.
func writeResponse(conn net.Conn, w *bufio.Writer, resp *http.Response) error {
	if err := conn.SetWriteDeadline(time.Now().Add(upgradeTimeout)); err != nil {
		return err
	}
	if err := resp.Write(w); err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	return conn.SetWriteDeadline(time.Time{})
}

// header returns the headers that every response carries.
func (l *Local) header() http.Header {
	h := http.Header{}
	maps.Copy(h, l.cfg.Header)
	h.Set(clusterHeader, formatID(l.cfg.Cluster))
	h.Set(versionHeader, fmt.Sprintf("%d-%d", WireMin, WireMax))
	return h
}

// buffered returns a copy of the bytes that the server read beyond the request.
func buffered(r *bufio.Reader) []byte {
	b, _ := r.Peek(r.Buffered())
	return append([]byte(nil), b...)
}

// invalidProof ends the text by which a dialer recognizes that its proof was rejected.
const invalidProof = "an invalid authentication proof"

// checkProof reports whether the dialer holds the token that this member sent to the peer's URL. A
// wrong proof is an error. A missing proof is not, because the peer may not have been dialed yet.
// After a URL change, a wrong proof counts as missing until the peer receives the new token,
// because the peer may still be running at its former URL.
func (p *Peer) checkProof(theirs *hello) (bool, error) {
	if len(theirs.Proof) == 0 || theirs.ProofFor != p.l.cfg.Incarnation {
		return false, nil
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	want := proof(p.token, theirs.From, theirs.To, theirs.Incarnation, theirs.ProofFor, theirs.Key)
	if hmac.Equal(theirs.Proof, want) {
		return true, nil
	}
	if p.moving {
		return false, nil
	}
	return false, fmt.Errorf("%w: member %s sent %s", ErrIdentity, p.id, invalidProof)
}
