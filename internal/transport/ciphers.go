package transport

import (
	"crypto/tls"
	"errors"
	"slices"
	"strings"
)

var errCipherPolicy = errors.New("this fabric encrypts with AES-128-GCM, which the configured cipher suites " +
	"do not allow, so the TLS connections carry its traffic: allow a suite with AES_128_GCM, or use only the stream fabric")

// cipherSuites returns the cipher suites to which peer TLS is restricted. The result is empty if
// there is no restriction, or no peer TLS.
func (t *Transport) cipherSuites() []uint16 {
	switch {
	case t.tls != nil:
		return t.tls.CipherSuites
	case t.TLSInfo.Empty():
		return nil
	}
	return t.TLSInfo.CipherSuites
}

// checkCipher returns an error if the named fabric has a cipher of its own, which none of the suites
// uses. An empty list allows every cipher.
func checkCipher(fabricName string, suites []uint16) error {
	hasOwnCipher := fabricName == FabricUDP || fabricName == FabricVerbs
	allowed := len(suites) == 0 || slices.ContainsFunc(suites, usesAES128GCM)
	if hasOwnCipher && !allowed {
		return errCipherPolicy
	}
	return nil
}

func usesAES128GCM(suite uint16) bool {
	return strings.Contains(tls.CipherSuiteName(suite), "_AES_128_GCM_")
}
