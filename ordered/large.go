package ordered

// Large is the content of a message that was sent with SendLarge. It is kept in a file until the
// application calls Close, and remains readable after the group is closed. Only ReadAt, Size and
// Digest are safe for concurrent use.
type Large struct {
	file spoolFile
	r    spoolReader // set by Receive
}

// Size returns the length of the message in bytes.
func (l *Large) Size() int64 { return l.file.size }

// Digest returns the BLAKE3 digest of the message, which the member verified on arrival.
func (l *Large) Digest() [32]byte { return l.file.digest }

// Read implements io.Reader.
func (l *Large) Read(p []byte) (int, error) { return l.r.Read(p) }

// ReadAt implements io.ReaderAt.
func (l *Large) ReadAt(p []byte, off int64) (int, error) { return l.r.ReadAt(p, off) }

// Close releases the disk space of the message, once the member's history no longer holds it.
func (l *Large) Close() error { return l.r.Close() }
