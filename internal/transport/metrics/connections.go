package metrics

var (
	connectionFamilies catalog

	descCertificateRemaining = connectionFamilies.gauge("certificate_remaining_seconds",
		"Time until a certificate expires that an etcd member's next connection needs. Negative once it has expired.",
		"flag", "subject")
	descCertificateLifetime = connectionFamilies.gauge("certificate_lifetime_seconds",
		"Length of the period of validity of a certificate that an etcd member's next connection needs.",
		"flag", "subject")
	descDownloadWait = connectionFamilies.gauge("download_wait_seconds",
		"Longest time for which an etcd member has now been waiting for a client to accept more of a snapshot.")
)

func (m *Transport) collectCertificates(e emitter) {
	if m.cfg.Certificates == nil {
		return
	}

	for _, c := range m.cfg.Certificates() {
		e.value(descCertificateRemaining, float64(c.Remaining), c.Flag, c.Subject)
		e.value(descCertificateLifetime, float64(c.Lifetime), c.Flag, c.Subject)
	}
}

func (m *Transport) collectDownloads(e emitter) {
	if m.cfg.Downloads == nil {
		return
	}

	var longest float64
	for _, d := range m.cfg.Downloads() {
		longest = max(longest, d.Wait/1000)
	}
	e.value(descDownloadWait, longest)
}
