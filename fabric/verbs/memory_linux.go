package verbs

import "golang.org/x/sys/unix"

// mapMemory allocates size bytes outside the Go heap, backed by huge pages if the kernel provides them.
func mapMemory(size int) ([]byte, error) {
	b, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return nil, err
	}
	_ = unix.Madvise(b, unix.MADV_HUGEPAGE)
	return b, nil
}

// unmapMemory releases memory that mapMemory returned.
func unmapMemory(b []byte) {
	_ = unix.Munmap(b) // fails only if b was never mapped
}
