package audit

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/testcert"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func signerOf(id fabric.MemberID, incarnation uint64, cert *tls.Certificate) *Signer {
	return must(NewSigner(Owner{7, id, incarnation}, [32]byte{byte(id), byte(incarnation), byte(incarnation >> 8)}, cert))
}

func vote(term uint64, id fabric.MemberID) Claim { return Claim{Kind: Vote, Term: term, Choice: id} }

func twoVotes(s *Signer) *Evidence {
	return &Evidence{Key: s.Key, A: s.Sign(1, vote(5, 1)), B: s.Sign(2, vote(5, 2))}
}

func TestContradictsDetectsOnlyConflictingClaims(t *testing.T) {
	log := func(term, first, last uint64, before, digest byte) Claim {
		return Claim{Kind: Log, Term: term, First: first, Last: last, Before: Hash{before}, Digest: Hash{digest}}
	}
	endorse := func(attempt uint64, id fabric.MemberID) Claim {
		return Claim{Kind: Endorsement, Term: 5, First: attempt, Last: attempt, Choice: id}
	}
	for _, c := range []struct {
		name string
		a, b Claim
		want bool
	}{
		{"two votes", vote(5, 1), vote(5, 2), true},
		{"the same vote", vote(5, 1), vote(5, 1), false},
		{"another term", vote(5, 1), vote(6, 2), false},
		{"endorsement and vote for different members", vote(5, 1), endorse(0, 2), false},
		{"two endorsements", endorse(1, 1), endorse(1, 2), true},
		{"the next attempt", endorse(1, 1), endorse(2, 2), false},
		{"same range with different digests", log(5, 1, 9, 0, 1), log(5, 1, 9, 0, 2), true},
		{"overlapping ranges", log(5, 1, 9, 0, 1), log(5, 9, 12, 1, 2), true},
		{"nested ranges", log(5, 1, 9, 0, 1), log(5, 3, 4, 0, 1), true},
		{"the next range", log(5, 1, 9, 0, 1), log(5, 10, 12, 1, 2), false},
		{"the next range of another log", log(5, 1, 9, 0, 1), log(5, 10, 12, 3, 2), true},
		{"a later range", log(5, 1, 9, 0, 1), log(5, 11, 12, 3, 2), false},
		{"new term after log truncation", log(5, 1, 9, 0, 1), log(7, 5, 9, 0, 2), false},
	} {
		if c.a.contradicts(&c.b) != c.want || c.b.contradicts(&c.a) != c.want {
			t.Errorf("%s: want contradicts() = %v in both directions", c.name, c.want)
		}
	}
}

func newKey() crypto.Signer { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

func issue(ca *testcert.Authority, key crypto.Signer, usage x509.ExtKeyUsage, hosts ...string) *tls.Certificate {
	return new(ca.IssueRequest(testcert.Request{Hosts: hosts, Usages: []x509.ExtKeyUsage{usage}, Key: key}))
}

func rosterOf(ca *testcert.Authority) *Roster {
	return &Roster{
		Cluster: 7,
		Roots:   ca.Pool(),
		URLs:    map[fabric.MemberID][]string{1: {"https://a.example:2380"}, 2: {"https://b.example:2380"}},
	}
}

func verdictOn(file []byte, r *Roster) string {
	e, err := ParseEvidence(file)
	if err == nil {
		err = e.Verify(r)
	}
	switch {
	case err == nil:
		return "proven"
	case errors.Is(err, ErrUndecided):
		return "undecided"
	}
	return "not"
}

func TestKeyIsAttributedToMemberOnlyIfCertificateMatchesNoOtherMember(t *testing.T) {
	const server = x509.ExtKeyUsageServerAuth
	ca := testcert.NewAuthority("root")
	own := issue(ca, newKey(), server, "a.example")
	for _, c := range []struct {
		name   string
		cert   *tls.Certificate
		change func(*Roster)
		want   string
	}{
		{"ECDSA", own, nil, "proven"},
		{"RSA", issue(ca, must(rsa.GenerateKey(rand.Reader, 2048)), server, "a.example"), nil, "proven"},
		{"Ed25519", issue(ca, ed25519.NewKeyFromSeed(make([]byte, 32)), server, "a.example"), nil, "proven"},
		{"an intermediate authority", issue(ca.Intermediate("between"), newKey(), server, "a.example"), nil, "proven"},
		{"no TLS", nil, nil, "undecided"},
		{"certificate shared by two members", issue(ca, newKey(), server, "a.example", "b.example"), nil, "undecided"},
		{"a wildcard", issue(ca, newKey(), server, "*.example"), nil, "undecided"},
		{"two members on one host", own, func(r *Roster) { r.URLs[2] = []string{"https://a.example:2381"} }, "undecided"},
		{"expired", own, func(r *Roster) { r.At = own.Leaf.NotAfter.Add(time.Hour) }, "undecided"},
		{"removed", own, func(r *Roster) { delete(r.URLs, 1) }, "undecided"},
		{"no authority", own, func(r *Roster) { r.Roots = nil }, "undecided"},
		{"another cluster", own, func(r *Roster) { r.Cluster++ }, "not"},
		{"another member's certificate", issue(ca, newKey(), server, "b.example"), nil, "not"},
		{"a client's certificate", issue(ca, newKey(), x509.ExtKeyUsageClientAuth, "a.example"), nil, "not"},
		{"the certificate without its key", &tls.Certificate{Certificate: own.Certificate, PrivateKey: newKey()}, nil, "not"},
		{"another authority", issue(testcert.NewAuthority("root"), newKey(), server, "a.example"), nil, "not"},
	} {
		r := rosterOf(ca)
		if c.change != nil {
			c.change(r)
		}
		if got := verdictOn(twoVotes(signerOf(1, 1, c.cert)).Bytes(), r); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func TestAnyBitFlipInvalidatesEvidence(t *testing.T) {
	ca := testcert.NewAuthority("root")
	file, r := twoVotes(signerOf(1, 1, issue(ca, newKey(), x509.ExtKeyUsageServerAuth, "a.example"))).Bytes(), rosterOf(ca)
	for i := range 8 * len(file) {
		changed := slices.Clone(file)
		if changed[i/8] ^= 1 << (i % 8); verdictOn(changed, r) != "not" || verdictOn(file[:i/8], r) != "not" {
			t.Fatalf("flipping or truncating at bit %d of the %d-byte file did not invalidate it", i, len(file))
		}
	}
	if verdictOn(file, r) != "proven" || verdictOn(append(file, 0), r) != "not" {
		t.Error("want the original file to be proven, and a file with an extra byte to be rejected")
	}
}
