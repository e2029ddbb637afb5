package audit

import (
	"crypto/tls"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/dev/testcert"
)

// newWorldWithoutOwners returns two strict members that trust ca, and can attribute no key to a member.
func newWorldWithoutOwners(ca *testcert.Authority) *world {
	w := newStrictWorld(2)
	w.trust()
	for _, n := range w.nodes {
		n.cfg.Trusts = func(k *Key, _ bool) bool {
			_, err := k.VerifyCertificate(rosterOf(ca))
			return err == nil
		}
	}
	return w
}

func TestForkUnderUnattributableKeyNamesCertificate(t *testing.T) {
	ca := testcert.NewAuthority("root")
	cert := new(ca.Issue("c.example"))
	leader := signerOf(3, 1, cert)
	removed := signerOf(9, 1, cert)
	keyUnder := func(c *tls.Certificate) *Signer { return must(NewSigner(leader.Key.Owner, [32]byte{0xff}, c)) }

	for name, c := range map[string]struct {
		signers []*Signer // one for each member
		want    string
	}{
		"one key":          {signers: []*Signer{leader, leader}, want: "proven"},
		"a removed member": {signers: []*Signer{removed, removed}, want: "proven"},
		"two keys":         {signers: []*Signer{leader, keyUnder(cert)}, want: "proven"},
		"two certificates": {signers: []*Signer{leader, keyUnder(new(ca.Issue("d.example")))}, want: "undecided"},
	} {
		w := newWorldWithoutOwners(ca)
		for i, data := range []string{"a", "b"} {
			w.nodes[i].leaderKeys = []*Key{c.signers[i].Key}
			w.nodes[i].store(0, signedLog(c.signers[i], 2, logOf(2, 1, data, data, data), 1))
		}
		w.advance(2 * time.Second)

		verdict := ExposedCertificate
		if c.want == "undecided" {
			verdict = TwoCertificates
		}
		if w.count(verdict) != 2 || w.count(Exposed) != 0 {
			t.Errorf("%s: findings = %v, want each member to report %s once", name, w.findings, verdict)
		}
		for _, f := range w.findings {
			if f.Evidence == nil {
				continue
			}

			namesMember := f.Member != 0 || strings.Contains(f.Text, "member")
			if namesMember || !strings.Contains(f.Text, "c.example") {
				t.Errorf("%s: finding = %v, want it to name the certificate and no member", name, f)
			}
			if got := verdictOn(f.Evidence.Bytes(), rosterOf(ca)); got != c.want {
				t.Errorf("%s: offline verdict = %s, want %s", name, got, c.want)
			}
			if got := verdictOn(f.Evidence.Bytes(), rosterOf(testcert.NewAuthority("other"))); got != "not" {
				t.Errorf("%s: offline verdict under another CA = %s, want not", name, got)
			}
		}
	}
}

func TestOnlyHolderOfValidCertificateCanGetItNamed(t *testing.T) {
	ca := testcert.NewAuthority("root")
	cert := new(ca.Issue("c.example"))
	genuine := signerOf(3, 1, cert)

	for name, c := range map[string]struct {
		cert *tls.Certificate
		want int
	}{
		"its holder":          {cert: cert, want: 1},
		"no certificate":      {},
		"another CA":          {cert: new(testcert.NewAuthority("other").Issue("c.example"))},
		"another private key": {cert: &tls.Certificate{Certificate: cert.Certificate, PrivateKey: newKey()}},
	} {
		s := must(NewSigner(genuine.Key.Owner, [32]byte{0xff}, c.cert))
		votes := twoVotes(s)
		receipts := []*Receipt{receiptOf(genuine, 2, logOf(2, 1, "a")), receiptOf(s, 2, logOf(2, 1, "b"))}

		for kind, m := range map[string]Message{
			"statements":           {Key: s.Key, Statements: []*Statement{votes.A, votes.B}},
			"forwarded statements": {Evidence: votes},
			"forwarded receipts":   {Evidence: &Evidence{Key: genuine.Key, Receipts: receipts}},
			"an answer":            {LogAnswer: &LogAnswer{First: 1, Last: 1, Term: 2}, Receipt: receipts[1]},
		} {
			w := newWorldWithoutOwners(ca)
			w.byzantineReachable = true
			w.nodes[0].leaderKeys = []*Key{genuine.Key}
			w.nodes[0].store(0, signedLog(genuine, 2, logOf(2, 1, "a"), 1))
			w.advance(SignInterval)

			w.inject(0, m)
			w.advance(SignInterval)
			if w.count(ExposedCertificate) != c.want || w.count(Exposed) != 0 {
				t.Errorf("%s, %s: findings = %v, want %d exposed certificates", name, kind, w.findings, c.want)
			}
		}
	}
}

func TestReceiptsOfRemovedLeaderAreEvidenceAfterRestart(t *testing.T) {
	var older []*Key
	for incarnation := range uint64(maxRemovedKeys) {
		older = append(older, signerOf(8, incarnation, nil).Key)
	}
	removed := signerOf(9, 1, new(testcert.NewAuthority("root").Issue("c.example")))

	// Each member saves its keys when it accepts that of the other.
	w := newStrictWorld(2)
	for _, n := range w.nodes {
		n.leaderKeys = slices.Concat(older, []*Key{removed.Key})
	}
	w.advance(time.Second)
	if got := len(w.nodes[0].saved); got != maxRemovedKeys+1 {
		t.Errorf("%d keys are saved, want the peer's and %d of removed members", got, maxRemovedKeys)
	}

	for i, data := range []string{"a", "b"} {
		w.start(i)
		w.nodes[i].store(0, signedLog(removed, 2, logOf(2, 1, data), 1))
	}
	w.advance(time.Second)
	if w.count(ExposedCertificate) != 2 {
		t.Errorf("findings = %v, want each member to expose the certificate", w.findings)
	}
}

func TestFollowerCannotGetAnotherHostsCertificateExposed(t *testing.T) {
	ca := testcert.NewAuthority("root")
	leader := signerOf(3, 1, new(ca.Issue("c.example")))
	forger := must(NewSigner(leader.Key.Owner, [32]byte{0xff}, new(ca.Issue("d.example"))))
	expired := must(NewSigner(leader.Key.Owner, [32]byte{0xee}, new(ca.Issue("c.example"))))

	forward := func(a, b *Signer) Message {
		receipts := []*Receipt{receiptOf(a, 2, logOf(2, 1, "a")), receiptOf(b, 2, logOf(2, 1, "b"))}
		return Message{Evidence: &Evidence{Key: a.Key, Receipts: receipts}}
	}
	answer := func(s *Signer) Message {
		return Message{LogAnswer: &LogAnswer{First: 1, Last: 1, Term: 2}, Receipt: receiptOf(s, 2, logOf(2, 1, "b"))}
	}

	for name, c := range map[string]struct {
		message   Message
		undecided int
	}{
		"a forwarded rival":             {message: forward(leader, forger)},
		"a rival in an answer":          {message: answer(forger), undecided: 1},
		"two expired receipts":          {message: forward(expired, expired)},
		"two expired statements":        {message: Message{Evidence: twoVotes(expired)}},
		"an expired rival in an answer": {message: answer(expired), undecided: 1},
	} {
		w := newWorldWithoutOwners(ca)
		w.byzantineReachable = true
		n := w.nodes[0]
		n.cfg.Trusts = func(k *Key, allowExpired bool) bool { return allowExpired || k.id != expired.Key.id }
		n.leaderKeys = []*Key{leader.Key}
		n.store(0, signedLog(leader, 2, logOf(2, 1, "a"), 1))
		w.advance(SignInterval)

		w.inject(0, c.message)
		w.advance(SignInterval)
		exposures := w.count(Exposed) + w.count(ExposedCertificate)
		if exposures != 0 || w.count(TwoCertificates) != c.undecided {
			t.Errorf("%s: findings = %v, want no exposure and %d undecided", name, w.findings, c.undecided)
		}
	}
}
