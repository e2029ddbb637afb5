package status

// A Download is a snapshot that an etcd member is sending to a client, as for a backup. A defragmentation of that
// member cannot finish before the download does, and the member serves no client meanwhile.
type Download struct {
	// Client is the address from which the request came, which may be a proxy's. CommonName is that of the client's
	// certificate, if it has one.
	Client     string `json:"client"`
	CommonName string `json:"common_name,omitempty"`
	// Sent is the part of Size that has been passed to the connection. Both are in bytes.
	Sent uint64 `json:"sent_bytes"`
	Size uint64 `json:"size_bytes"`
	// Wait is how long, in milliseconds, the member has been waiting for the client to accept more.
	Wait float64 `json:"wait_ms"`
}
