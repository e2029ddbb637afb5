//go:build !linux

package priority

import "errors"

var errUnsupported = errors.New("socket priorities are supported only on Linux: use 0")

// Set always fails on this system.
func Set(uintptr, int) error { return errUnsupported }

// Check always fails on this system.
func Check(int) error { return errUnsupported }
