package expiry

import (
	"crypto/x509"
	"encoding/pem"
	"slices"
)

// parse returns the certificates in the text of a PEM file, up to the first that is malformed.
func parse(text []byte) (all []*x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue // The file may hold the key too.
		}

		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			break
		}
		all = append(all, c)
	}
	return all
}

// needed returns the certificates that a connection needs if the member presents the first list and trusts the second.
// presented must not be empty.
func needed(presented, trusted []*x509.Certificate) []*x509.Certificate {
	if chains := verifiedChains(presented, trusted); len(chains) > 0 {
		// A verifier accepts any chain that is valid.
		return slices.MaxFunc(chains, func(a, b []*x509.Certificate) int {
			return byExpiry(slices.MinFunc(a, byExpiry), slices.MinFunc(b, byExpiry))
		})
	}

	// Only the other side has the root. It is not known which of the trusted certificates that side depends on, but
	// none is left once the last has expired.
	chain := presented[:1:1]
	for _, next := range presented[1:] {
		if chain[len(chain)-1].CheckSignatureFrom(next) == nil {
			chain = append(chain, next)
		}
	}
	if len(trusted) > 0 {
		chain = append(chain, slices.MaxFunc(trusted, byExpiry))
	}
	return chain
}

func byExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

// verifiedChains returns the chains from the first presented certificate to a trusted one, also those that have expired.
func verifiedChains(presented, trusted []*x509.Certificate) [][]*x509.Certificate {
	// Verify has no option to ignore the time, so it gets copies that are all valid at one moment.
	moment := presented[0].NotBefore
	originals := make(map[*x509.Certificate]*x509.Certificate)
	timeless := func(c *x509.Certificate) *x509.Certificate {
		copied := new(*c)
		copied.NotBefore = moment
		copied.NotAfter = moment
		originals[copied] = c
		return copied
	}
	poolOf := func(all []*x509.Certificate) *x509.CertPool {
		pool := x509.NewCertPool()
		for _, c := range all {
			pool.AddCert(timeless(c))
		}
		return pool
	}

	// An error means that there is no chain.
	chains, _ := timeless(presented[0]).Verify(x509.VerifyOptions{
		Intermediates: poolOf(presented[1:]),
		Roots:         poolOf(trusted),
		CurrentTime:   moment,
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	for _, chain := range chains {
		for i, copied := range chain {
			chain[i] = originals[copied]
		}
	}
	return chains
}
