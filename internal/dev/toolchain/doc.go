// Package toolchain runs the go command, and provides a file lock for processes that build in the
// same directory.
package toolchain
