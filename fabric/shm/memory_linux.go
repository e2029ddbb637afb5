package shm

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// seals prevents any process from resizing the memory. Otherwise a peer could truncate it, and the
// next access would kill this process with SIGBUS.
const seals = unix.F_SEAL_SHRINK | unix.F_SEAL_GROW | unix.F_SEAL_SEAL

// newMemory creates and maps a zeroed memfd of the given size. The memory exists as long as any
// process maps it or holds a descriptor for it.
func newMemory(name string, size int) (*memory, error) {
	fd, err := unix.MemfdCreate(name, unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING|unix.MFD_NOEXEC_SEAL)
	if errors.Is(err, unix.EINVAL) { // kernels before 6.3 lack MFD_NOEXEC_SEAL
		fd, err = unix.MemfdCreate(name, unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	}
	if err != nil {
		return nil, fmt.Errorf("memfd_create: %w", err)
	}

	m := &memory{fd: fd}
	err = unix.Ftruncate(fd, int64(size))
	if err == nil {
		_, err = unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, seals)
	}
	if err == nil {
		m.b, err = unix.Mmap(fd, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	if err != nil {
		m.release()
		return nil, fmt.Errorf("allocate %d bytes of shared memory: %w", size, err)
	}
	return m, nil
}

// openMemory maps a peer's memfd, which must be sealed and have exactly the given size. It always
// closes fd.
func openMemory(fd, size int) (*memory, error) {
	m := &memory{fd: fd}
	defer m.closeFile()

	// Check the seals first. Without them, the size could change after it was checked.
	got, err := unix.FcntlInt(uintptr(fd), unix.F_GET_SEALS, 0)
	if err != nil {
		return nil, fmt.Errorf("%w: not a memfd: %w", errBadMemory, err)
	}
	if got&seals != seals {
		return nil, fmt.Errorf("%w: the memfd is not sealed against resizing (seals %#x)", errBadMemory, got)
	}

	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return nil, fmt.Errorf("%w: %w", errBadMemory, err)
	}
	if st.Size != int64(size) {
		return nil, fmt.Errorf("%w: size is %d bytes, want %d", errBadMemory, st.Size, size)
	}

	m.b, err = unix.Mmap(fd, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("%w: mmap: %w", errBadMemory, err)
	}
	return m, nil
}

// closeFile closes the descriptor but keeps the mapping.
func (m *memory) closeFile() {
	if m.fd >= 0 {
		unix.Close(m.fd)
		m.fd = -1
	}
}

// release closes the descriptor and unmaps the memory.
func (m *memory) release() {
	m.closeFile()
	if m.b != nil {
		// Munmap fails only if the memory was never mapped.
		_ = unix.Munmap(m.b)
		m.b = nil
	}
}
