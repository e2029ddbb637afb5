package expiry

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/internal/base/patient"
	"github.com/raftdv/dv/raftdv/status"
)

// A Monitor reads a member's certificates on request, and so costs an idle member nothing. The zero value knows none.
// It is safe for concurrent use.
type Monitor struct {
	probe atomic.Pointer[patient.Probe[[]status.Certificate]]
}

// Watch tells m the member's TLS settings, and reads their CA files. It must be called when etcd reads those. The
// settings of a side that uses no TLS must be zero.
func (m *Monitor) Watch(client, peer transport.TLSInfo) {
	files := slices.Concat(filesOf("", client), filesOf("peer-", peer))
	if len(files) > 0 {
		m.probe.Store(&patient.Probe[[]status.Certificate]{Measure: func() []status.Certificate { return describe(files) }})
	}
}

// Certificates returns the certificates that the next connections need, sorted by flag and subject, which together
// are unique. It returns nil if their files take longer than [patient.Patience] to read.
func (m *Monitor) Certificates() []status.Certificate {
	probe := m.probe.Load()
	if probe == nil {
		return nil
	}
	return slices.Clone(probe.Begin().Await())
}

// A source is a file, and the flag that names it.
type source struct {
	flag, path string
}

// A certFile holds a chain that the member presents.
type certFile struct {
	source
	ca      source
	trusted []*x509.Certificate // what ca held at the start

	text  []byte // the last content that had a certificate
	chain []*x509.Certificate
}

// filesOf returns the certificate files of the flags that begin with prefix.
func filesOf(prefix string, info transport.TLSInfo) (files []*certFile) {
	ca := source{flag: prefix + "trusted-ca-file", path: info.TrustedCAFile}
	text, _ := os.ReadFile(ca.path) // There may be none, and etcd does not start with one that it cannot read.
	trusted := parse(text)

	for _, s := range []source{
		{flag: prefix + "cert-file", path: info.CertFile},
		{flag: prefix + "client-cert-file", path: info.ClientCertFile},
	} {
		if s.path != "" {
			files = append(files, &certFile{source: s, ca: ca, trusted: trusted})
		}
	}
	return files
}

// refresh reads the file again. One that is missing or half written, as during a renewal, keeps its last chain.
func (f *certFile) refresh() {
	text, err := os.ReadFile(f.path)
	if err != nil || bytes.Equal(text, f.text) {
		return
	}

	if presented := parse(text); len(presented) > 0 {
		f.text = text
		f.chain = needed(presented, f.trusted)
	}
}

func (f *certFile) describe(c *x509.Certificate) status.Certificate {
	isTrusted := c != f.chain[0] && slices.Contains(f.trusted, c)
	from := f.source
	if isTrusted {
		from = f.ca
	}

	// A time.Duration cannot hold the life of a certificate that ends in the year 9999.
	return status.Certificate{
		Flag:      from.flag,
		File:      from.path,
		Subject:   strings.ToValidUTF8(c.Subject.String(), "?"),
		Trusted:   isTrusted,
		Lifetime:  c.NotAfter.Unix() - c.NotBefore.Unix(),
		Remaining: c.NotAfter.Unix() - time.Now().Unix(),
	}
}

func describe(files []*certFile) (all []status.Certificate) {
	for _, f := range files {
		f.refresh()
		for _, c := range f.chain {
			all = append(all, f.describe(c))
		}
	}

	// Of the certificates that a metric's labels cannot tell apart, the first to expire remains.
	slices.SortFunc(all, func(a, b status.Certificate) int {
		return cmp.Or(cmp.Compare(a.Flag, b.Flag), cmp.Compare(a.Subject, b.Subject), cmp.Compare(a.Remaining, b.Remaining))
	})
	return slices.CompactFunc(all, func(a, b status.Certificate) bool { return a.Flag == b.Flag && a.Subject == b.Subject })
}
