//go:build !linux

package space

// freeBytes returns nil, because the free space is measured only on Linux.
func freeBytes(string) *uint64 { return nil }

func allocatedBytes(string) uint64 { return 0 }
