package bootstrap

import (
	"bufio"
	"crypto/hmac"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/coreos/go-semver/semver"
	"go.uber.org/zap"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
)

const (
	// upgradeTimeout bounds reading the rest of an upgrade request and writing
	// the answer.
	upgradeTimeout = 5 * time.Second
	// refuseLogEvery bounds the log lines about dials that are refused.
	refuseLogEvery = time.Second
)

// refusal is an answer of the bootstrap other than 101.
type refusal struct {
	status int
	err    error
}

func refuse(status int, format string, args ...any) *refusal {
	return &refusal{status, fmt.Errorf(format, args...)}
}

// ServeHTTP answers a peer that dials: who dials wants to receive.
func (l *Local) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	maps.Copy(w.Header(), l.header())
	if l.answerCopy(w, r) {
		return
	}
	p, theirs, bad := l.admit(r)
	switch {
	case bad != nil:
	case r.Header.Get(proveHeader) != "":
		bad = p.acceptProof(w, theirs)
	case r.Header.Get(viaHeader) != "":
		bad = p.serveVia(w, r, theirs)
	default:
		bad = p.upgrade(w, r, theirs)
	}
	if bad == nil {
		return
	}
	lg := l.lg.With(zap.String("remote-peer-id", r.Header.Get("X-Server-From")), zap.String("remote-addr", r.RemoteAddr), zap.Error(bad.err))
	seldom := &l.refused
	if p != nil {
		seldom = &p.refused
	}
	if p != nil && r.Header.Get(viaHeader) != "" { // it asks several members, not all of which have a way
		lg.Info("does not relay for a peer")
	} else {
		seldom.Do(func() { lg.Warn("refused a peer's control stream") })
	}
	http.Error(w, bad.err.Error(), bad.status)
}

// admit checks a request as rafthttp checks the ones that open its streams,
// then the hello.
func (l *Local) admit(r *http.Request) (*Peer, *hello, *refusal) {
	if r.Method != http.MethodGet {
		return nil, nil, refuse(http.StatusMethodNotAllowed, "Method Not Allowed")
	}
	if err := compatible(r.Header); err != nil {
		return nil, nil, &refusal{http.StatusPreconditionFailed, err}
	}
	if r.Header.Get("X-Etcd-Cluster-ID") != l.cfg.Cluster.String() {
		return nil, nil, &refusal{http.StatusPreconditionFailed, rafthttp.ErrClusterIDMismatch}
	}
	from, err := types.IDFromString(r.Header.Get("X-Server-From"))
	if err != nil {
		return nil, nil, refuse(http.StatusNotFound, "invalid from")
	}
	if l.cfg.IsRemoved(uint64(from)) {
		return nil, nil, refuse(http.StatusGone, "removed member")
	}
	p := l.peer(from)
	if p == nil {
		if urls := r.Header.Get("X-PeerURLs"); urls != "" {
			l.cfg.AddRemote(from, strings.Split(urls, ","))
		}
		return nil, nil, refuse(http.StatusNotFound, "sender not found: this member has not read of it in the log yet; the sender tries again")
	}
	if r.Header.Get("X-Raft-To") != l.cfg.ID.String() {
		return nil, nil, refuse(http.StatusPreconditionFailed, "to field mismatch")
	}
	theirs, err := parseHello(r.Header.Get(helloHeader), l.cfg.Cluster, from, l.cfg.ID)
	if err != nil {
		return nil, nil, &refusal{http.StatusPreconditionFailed, err}
	}
	return p, theirs, nil
}

// compatible compares etcd's versions, as rafthttp does.
func compatible(h http.Header) error {
	server, err := headerVersion(h, "X-Server-Version")
	if err != nil {
		return err
	}
	minCluster, err := headerVersion(h, "X-Min-Cluster-Version")
	if err != nil {
		return err
	}
	if minorLess(server, semver.New(version.MinClusterVersion)) || minorLess(semver.New(version.Version), minCluster) {
		return errors.New("incompatible version")
	}
	return nil
}

func headerVersion(h http.Header, name string) (*semver.Version, error) {
	v, err := semver.NewVersion(h.Get(name))
	if err != nil {
		return nil, fmt.Errorf("header %s: %w", name, err)
	}
	return v, nil
}

func minorLess(a, b *semver.Version) bool {
	return a.Major < b.Major || a.Major == b.Major && a.Minor < b.Minor
}

// upgrade takes the connection over and hands it to its port, whose
// frames then flow towards the peer.
func (p *Peer) upgrade(w http.ResponseWriter, r *http.Request, theirs *hello) *refusal {
	proven, err := p.checkProof(theirs)
	if err != nil {
		return &refusal{http.StatusForbidden, err}
	}
	if !proven && p.proven() {
		return refuse(http.StatusConflict, "member %s is connected already and this dial does not prove that it comes from it: dial again after it was dialled", p.id)
	}
	relayed := r.Header.Get(relayedHeader) != ""
	if relayed && p.l.cfg.Relay == nil {
		return refuse(http.StatusNotImplemented, "member %s takes no connections by relays: it was told so", p.l.cfg.ID)
	}
	ours, priv, err := p.hello()
	if err != nil {
		return &refusal{http.StatusInternalServerError, err}
	}
	conn, rw, bad := hijack(w)
	if bad != nil {
		return bad
	}
	p.keepToken(theirs)
	if !p.l.answerUpgrade(conn, rw, r, ours) {
		return nil
	}
	s := &controlStream{conn: conn, theirs: theirs, proven: proven, tls: usesTLS(p.l.cfg.URLs...)}
	s.agree(priv, tlsState(conn), r.Header.Get(helloHeader), ours.encode())
	if !p.enter() {
		conn.Close()
		return nil
	}
	defer p.wg.Done()
	take := p.isHeard
	if relayed {
		take = p.isHeardByRelay
	}
	if err := take(s, buffered(rw.Reader)); err != nil {
		p.lg.Warn("peer's control stream could not be used", zap.Error(err))
	}
	return nil
}

// hijack takes a connection over from its server.
func hijack(w http.ResponseWriter) (net.Conn, *bufio.ReadWriter, *refusal) {
	hj, ok := w.(http.Hijacker)
	if !ok {
		return nil, nil, refuse(http.StatusInternalServerError, "the server cannot hand over its connections: serve peers over HTTP/1.1")
	}
	conn, rw, err := hj.Hijack()
	if err != nil {
		return nil, nil, refuse(http.StatusInternalServerError, "hijack: %w", err)
	}
	return conn, rw, nil
}

// dropBody reads the request's body off a connection that was taken over.
func dropBody(conn net.Conn, r *bufio.Reader, length int64) error {
	if length < 0 || length > int64(len(upgradeBody)) {
		return fmt.Errorf("upgrade request with a body of %d bytes", length)
	}
	if err := conn.SetReadDeadline(time.Now().Add(upgradeTimeout)); err != nil {
		return err
	}
	if _, err := r.Discard(int(length)); err != nil {
		return err
	}
	return conn.SetReadDeadline(time.Time{})
}

// answerUpgrade says that the connection of a request is taken over; ours is nil for a tunnel. It
// reports false, and closes the connection, if the other end does not take that.
func (l *Local) answerUpgrade(conn net.Conn, rw *bufio.ReadWriter, r *http.Request, ours *hello) bool {
	answer := http.Response{StatusCode: http.StatusSwitchingProtocols, ProtoMajor: 1, ProtoMinor: 1, Header: l.header()}
	answer.Header.Set("Connection", "Upgrade")
	answer.Header.Set("Upgrade", upgradeToken)
	if ours != nil {
		answer.Header.Set(helloHeader, ours.encode())
	}
	err := dropBody(conn, rw.Reader, r.ContentLength)
	if err == nil {
		err = errors.Join(conn.SetWriteDeadline(time.Now().Add(upgradeTimeout)), answer.Write(rw), rw.Flush(), conn.SetWriteDeadline(time.Time{}))
	}
	if err != nil {
		conn.Close()
		l.lg.Debug("bootstrap: answer to the peer failed", zap.String("remote-peer-id", r.Header.Get("X-Server-From")), zap.Error(err))
	}
	return err == nil
}

// header is what every answer says.
func (l *Local) header() http.Header {
	h := http.Header{}
	h.Set("X-Etcd-Cluster-ID", l.cfg.Cluster.String())
	h.Set("X-Server-Version", version.Version)
	h.Set(versionHeader, fmt.Sprintf("%d-%d", WireMin, WireMax))
	return h
}

// buffered returns what the server had read beyond the request.
func buffered(r *bufio.Reader) []byte {
	b, _ := r.Peek(r.Buffered())
	return append([]byte(nil), b...)
}

// checkProof reports whether the dialler holds the token that this member gave
// out when it dialled that peer's URL. A wrong proof is an error, a missing
// one is not: the peer may not have been dialled yet. Until a peer that has moved receives its
// new token, a wrong proof counts as missing, because it may still run under its former URL.
func (p *Peer) checkProof(theirs *hello) (bool, error) {
	if len(theirs.Proof) == 0 || theirs.ProofFor != p.l.cfg.Incarnation {
		return false, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if hmac.Equal(theirs.Proof, proof(p.token, theirs.From, theirs.To, theirs.Incarnation, theirs.ProofFor, theirs.Key)) {
		return true, nil
	}
	if p.moving {
		return false, nil
	}
	return false, fmt.Errorf("%w: proof of member %s is wrong", ErrIdentity, p.id)
}
