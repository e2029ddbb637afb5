package task

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestRetryReturnsTheLastErrorWhenContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
		defer cancel()

		tries := 0
		err := Retry(ctx, time.Second, func() error {
			tries++
			return fmt.Errorf("try %d", tries)
		})
		if err == nil || err.Error() != "try 3" {
			t.Errorf("Retry() = %v, want the error of try 3", err)
		}
	})
}

func TestEachRunsConcurrentlyAndKeepsEveryError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		err := Each([]error{context.Canceled, nil, errors.ErrUnsupported}, func(err error) error {
			Sleep(t.Context(), time.Second)
			return err
		})
		if !errors.Is(err, context.Canceled) || !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("Each() = %v, want both errors", err)
		}
		if took := time.Since(begin); took != time.Second {
			t.Errorf("Each() took %v, want 1s", took)
		}
	})
}
