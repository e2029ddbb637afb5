package status

// A Certificate is one of the X.509 certificates on which an etcd member's next TLS connection depends.
type Certificate struct {
	// Flag is the flag of etcd that names File, without dashes, such as "peer-cert-file".
	Flag    string `json:"flag"`
	File    string `json:"file"`
	Subject string `json:"subject"`
	// Trusted is set if File is a CA file, which the member has read at its start and does not read again.
	Trusted bool `json:"trusted,omitempty"`
	// Lifetime is the length of the period of validity, and Remaining is what is left of it by the member's clock.
	// Both are in seconds. Remaining is negative once the certificate has expired.
	Lifetime  int64 `json:"lifetime_seconds"`
	Remaining int64 `json:"remaining_seconds"`
}
