package survey

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/raftdv/status"
)

const year = 365 * day

func assessCertificates(all ...status.Certificate) *Assessment {
	s := scene{edit: func(i int, a *Answer) {
		if i == 3 {
			a.States[0].Certificates = all
		}
	}}
	return s.assess()
}

func TestCertificateIsReportedWhenThirtyDaysOrTenthOfItsLifeRemain(t *testing.T) {
	const (
		healthy = "healthy, tolerates 1, may stop [m1, m2 and m3]"
		soon    = healthy + " | a certificate of m3 expires soon"
	)
	for _, tc := range []struct {
		lifetime, remaining int64
		want                string
	}{
		{year, 30*day + 1, healthy},
		{year, 30 * day, soon},
		{90 * day, 9*day + 1, healthy},
		{90 * day, 9 * day, soon},
		{day, 8 * hour, healthy},
		{day, 2 * hour, soon},
		{8000 * year, 7000 * year, healthy},
		{year, -1, healthy + " | a certificate of m3 has expired"},
	} {
		a := assessCertificates(status.Certificate{Lifetime: tc.lifetime, Remaining: tc.remaining})
		if got := summarize(a); got != tc.want {
			t.Errorf("with %d of %d seconds left, the assessment is\n%s\nwant\n%s", tc.remaining, tc.lifetime, got, tc.want)
		}
	}
}

func TestEachExpiringCertificateIsNamedOnceWithItsRemedy(t *testing.T) {
	leaf := status.Certificate{File: "m3.crt", Subject: "CN=m3", Lifetime: year, Remaining: 12 * day}
	shortLived := status.Certificate{File: "peer.crt", Subject: "CN=m3", Lifetime: day, Remaining: 20 * hour}
	root := status.Certificate{File: "ca.crt", Subject: "CN=ca", Trusted: true, Lifetime: year, Remaining: 30 * hour}

	p := assessCertificates(leaf, leaf, shortLived).Problems[0]
	if p.Detail != `"CN=m3" in m3.crt expires in 12 days` || !strings.Contains(p.Advice, "without a restart") {
		t.Errorf("the problem of a member's own certificate is %+v", p)
	}

	p = assessCertificates(leaf, shortLived, root).Problems[0]
	const both = `"CN=ca" in ca.crt expires in 30 hours; "CN=m3" in m3.crt expires in 12 days`
	if p.Detail != both || !strings.HasPrefix(p.Advice, "First add the new CA") {
		t.Errorf("the problem of a CA is %+v", p)
	}
}

func TestOnlyRenewalEndsProblemOfCertificate(t *testing.T) {
	p := assessCertificates(status.Certificate{Lifetime: year, Remaining: day}).Problems[0]

	if !assessCertificates(status.Certificate{Lifetime: year, Remaining: year}).Refutes(&p) {
		t.Error("a renewal does not end the problem")
	}
	if assessCertificates().Refutes(&p) {
		t.Error("files that cannot be read end the problem")
	}
	if expired := assessCertificates(status.Certificate{Lifetime: year, Remaining: -1}).Problems[0]; !expired.Continues(&p) {
		t.Error("the expiry does not continue the problem")
	}
}
