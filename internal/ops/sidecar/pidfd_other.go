//go:build !linux

package sidecar

import "errors"

// openPidfd always fails, because only Linux has process file descriptors.
func openPidfd(int) (int, error) { return -1, errors.ErrUnsupported }

func readable(uintptr) bool { return false }
