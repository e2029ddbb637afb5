//go:build !linux

package verbs

// mapMemory allocates size bytes on the Go heap. Only tests with a simulated
// device call it, because New returns ErrUnsupported on systems other than Linux.
func mapMemory(size int) ([]byte, error) { return make([]byte, size), nil }

func unmapMemory([]byte) {}
