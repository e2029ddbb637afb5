package survey

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/raftdv/dv/raftdv/status"
)

// These are in seconds.
const (
	minute = 60
	hour   = 60 * minute
	day    = 24 * hour
)

// A certificate expires soon when the shorter of two periods remains. The alert uses them too.
const (
	// ExpiryNotice is the first, in seconds.
	ExpiryNotice = 30 * day
	// ExpiryParts is the number by which its lifetime is divided to give the second.
	ExpiryParts = 10
)

func expiresSoon(c status.Certificate) bool {
	return c.Remaining <= min(ExpiryNotice, c.Lifetime/ExpiryParts)
}

// expiringCertificates returns the member's certificates that expire soon or have expired, the earliest first.
func (m *Member) expiringCertificates() (all []status.Certificate) {
	if m.State == nil {
		return nil
	}

	// Several flags may name one file.
	for _, c := range m.State.Certificates {
		isSame := func(other status.Certificate) bool { return other.File == c.File && other.Subject == c.Subject }
		if expiresSoon(c) && !slices.ContainsFunc(all, isSame) {
			all = append(all, c)
		}
	}
	slices.SortStableFunc(all, func(a, b status.Certificate) int { return cmp.Compare(a.Remaining, b.Remaining) })
	return all
}

// certificateProblem is only a notice even after the expiry. The connections that then fail are problems of their own.
func certificateProblem(m *Member) *Problem {
	all := m.expiringCertificates()
	if len(all) == 0 {
		return nil
	}

	var details []string
	for _, c := range all {
		details = append(details, describeExpiry(c))
	}

	p := &Problem{
		Severity: Notice,
		Title:    "a certificate of " + m.Label() + " expires soon",
		Detail:   strings.Join(details, "; "),
		Advice:   adviceOnRenewal(all),
		Runbook:  status.RunbookURL + "#raftdvcertificateexpiring",
		topic:    topicCertificate,
		extent:   -float64(all[0].Remaining),
		scope:    scope{isMeasured: func(m *Member) bool { return m.State != nil && len(m.State.Certificates) > 0 }},
	}
	if all[0].Remaining < 0 {
		p.Title = "a certificate of " + m.Label() + " has expired"
	}
	return p
}

func describeExpiry(c status.Certificate) string {
	name := fmt.Sprintf("%q in %s", Clip(c.Subject, MaxName), Clip(c.File, MaxName))
	if c.Remaining < 0 {
		return fmt.Sprintf("%s expired %s ago", name, roughly(-c.Remaining))
	}
	return fmt.Sprintf("%s expires in %s", name, roughly(c.Remaining))
}

// roughly rounds some seconds down to the largest unit of which they have at least two.
func roughly(seconds int64) string {
	switch {
	case seconds >= 2*day:
		return fmt.Sprint(seconds/day, " days")
	case seconds >= 2*hour:
		return fmt.Sprint(seconds/hour, " hours")
	case seconds >= 2*minute:
		return fmt.Sprint(seconds/minute, " minutes")
	}
	return fmt.Sprint(seconds, " s")
}

func adviceOnRenewal(all []status.Certificate) string {
	const consequence = " With an expired certificate, new connections fail, and a member that restarts may not return."

	// A member that presented a certificate from a new CA too early would be rejected.
	if slices.ContainsFunc(all, func(c status.Certificate) bool { return c.Trusted }) {
		return "First add the new CA to the CA files of all members and clients, and restart one member at a time, " +
			"because a member reads that file only at its start. Then renew what the old CA has signed." + consequence
	}
	return "Renew the certificate. The member uses the new file without a restart." + consequence
}
