package demo

import (
	"context"
	"errors"
	"io"
	"testing"
)

func TestInterruptedDemoReportsOnlyTheCause(t *testing.T) {
	cause := errors.New("interrupt signal received")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)

	err := Run(ctx, Config{Binary: "/bin/false"}, io.Discard)
	if err == nil || err.Error() != cause.Error() {
		t.Errorf("Run() = %v, want only %q", err, cause)
	}
}
