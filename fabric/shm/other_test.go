//go:build !linux

package shm

import (
	"errors"
	"testing"
)

func TestNewReturnsErrUnsupported(t *testing.T) {
	_, err := New(Config{Options: Options{Self: 1, Incarnation: 1}, Dir: "/raftdv"}, nil)
	if !errors.Is(err, ErrUnsupported) || !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("New() = %v, want ErrUnsupported", err)
	}
}
