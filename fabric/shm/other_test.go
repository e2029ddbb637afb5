//go:build !linux

package shm

import (
	"errors"
	"testing"

	"github.com/raftdv/dv/fabric/onesided"
)

func TestUnsupportedIsSaid(t *testing.T) {
	_, err := New(Config{Config: onesided.Config{Self: 1, Incarnation: 1}, Dir: "/raftdv"}, nil)
	if !errors.Is(err, ErrUnsupported) || !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("New: %v", err)
	}
}
