//go:build !linux

package udp

// gsoSupported reports whether the kernel supports UDP segmentation offload, which only Linux does.
func gsoSupported() bool { return false }
