package network

import (
	"cmp"
	"crypto/tls"
	"errors"
	"log/slog"

	"github.com/raftdv/dv/internal/base/errlist"
)

// CheckMutualTLS returns an error if c uses TLS, but certainly does not authenticate both ends of a connection.
func CheckMutualTLS(c Config) error {
	faults, _ := c.judgeTLS()
	return errors.Join(faults...)
}

// WarnAboutTLS logs the reasons for which the TLS of c may admit others than the members, although CheckMutualTLS
// accepts it. It uses slog.Default if c.Logger is nil.
func WarnAboutTLS(c Config) {
	_, doubts := c.judgeTLS()
	for _, doubt := range doubts {
		cmp.Or(c.Logger, slog.Default()).Warn("TLS may not authenticate the members", slog.Any("reason", doubt))
	}
}

// judgeTLS returns the certain and the possible reasons for which c.TLS does not authenticate the members. What the
// program's callbacks check cannot be known.
func (c *Config) judgeTLS() (faults, doubts errlist.List) {
	t := c.TLS
	if t == nil {
		return nil, nil
	}
	hasCallback := c.Verify != nil || t.VerifyPeerCertificate != nil || t.VerifyConnection != nil

	// These cases concern the end that accepts a connection.
	switch {
	case t.ClientAuth == tls.RequireAndVerifyClientCert:
		doubts.AddIf(t.ClientCAs == nil && c.Verify == nil,
			"TLS.ClientCAs is nil, so any client certificate from the system's roots is accepted: "+
				"set it to a CA that certifies only members")
	case t.GetConfigForClient != nil:
		doubts.Add("TLS.ClientAuth is %v: make sure that GetConfigForClient returns a configuration that verifies clients",
			t.ClientAuth)
	case hasCallback && t.ClientAuth != tls.NoClientCert:
		doubts.Add("TLS.ClientAuth is %v: make sure that your callback requires a certificate from your CA", t.ClientAuth)
	default:
		faults.Add("TLS.ClientAuth is %v, so anyone could act as a member: give every member a client certificate, "+
			"and then set TLS.ClientCAs, and TLS.ClientAuth to RequireAndVerifyClientCert", t.ClientAuth)
	}

	// These concern the end that dials, which otherwise checks the certificate against the host of the peer's URL.
	switch {
	case !hasCallback:
		faults.AddIf(t.InsecureSkipVerify || t.ServerName != "",
			"with TLS.InsecureSkipVerify or TLS.ServerName, any certificate holder could impersonate any member: set Verify")
	case t.InsecureSkipVerify:
		doubts.Add("TLS.InsecureSkipVerify is set: make sure that your callback requires a certificate from your CA")
	}
	return faults, doubts
}
