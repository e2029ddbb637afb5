//go:build e2e

package cluster

import (
	"errors"
	"syscall"
	"testing"
)

// Each attempt ends its thread, so the scheduler soon offers the main thread.
func TestProcessIsNeverPreparedOnMainThread(t *testing.T) {
	errPrepared := errors.New("prepared")
	log := t.TempDir() + "/log"
	for range 200 {
		_, err := StartProcess("true", nil, nil, log, func() error {
			if syscall.Gettid() == syscall.Getpid() {
				return errors.New("prepare was called on the main thread")
			}
			return errPrepared
		})
		if !errors.Is(err, errPrepared) {
			t.Fatal(err)
		}
	}
}
