//go:build !linux

package udp

// offload reports whether the kernel supports UDP segmentation offload, which only Linux does.
func offload() bool { return false }
