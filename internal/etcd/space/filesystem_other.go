//go:build !linux

package space

func statFileSystem(string) FileSystem { return FileSystem{} }

func allocatedBytes(string) uint64 { return 0 }
