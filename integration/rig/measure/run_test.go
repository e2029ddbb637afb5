package measure

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/guard"
)

// The systems must take turns in being measured first. An error must stop the loop, and must name
// the repetition and the system.
func TestSystemsAlternateInBeingMeasuredFirst(t *testing.T) {
	systems := []string{"stock", "dv"}
	var got []string
	note := func(trial int, system string) error {
		got = append(got, fmt.Sprint(trial, system[:1]))
		return nil
	}
	if err := InTurn(3, systems, note); err != nil || !slices.Equal(got, []string{"0s", "0d", "1d", "1s", "2s", "2d"}) {
		t.Errorf("%v, %v", got, err)
	}
	broken := errors.New("broken")
	err := InTurn(3, systems, func(trial int, system string) error {
		if trial == 1 && system == "stock" {
			return broken
		}
		return nil
	})
	if !errors.Is(err, broken) || !strings.Contains(err.Error(), "repetition 2 of the measurement of stock") {
		t.Error(err)
	}
}

// A measurement that fails must report its partial results and must not stop the others. One that
// this machine cannot run must be skipped without an error.
func TestRemainingMeasurementsRunAfterOneFails(t *testing.T) {
	failure := errors.New("it lost something")
	var got, said []string
	run := Run{
		Progress: func(format string, args ...any) { said = append(said, fmt.Sprintf(format, args...)) }, Estimate: time.Minute,
		Report: func(r Result) { got = append(got, r.Name+r.Skipped) },
	}
	err := Each(t.Context(), run, []string{"a", "b", "c", "d"}, func(name string) ([]Result, error) {
		switch name {
		case "b":
			return []Result{{Name: "part of b"}}, failure
		case "c":
			return nil, fmt.Errorf("namespaces %w", guard.ErrUnavailable)
		}
		return []Result{{Name: name}}, nil
	})
	if !errors.Is(err, failure) || !strings.Contains(err.Error(), "b: it lost") || errors.Is(err, guard.ErrUnavailable) {
		t.Error(err)
	}
	if want := []string{"a", "part of b", "cnamespaces unavailable on this machine", "d"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	if len(said) != 5 || said[0] != "1/4: a; about 1m0s left" || !strings.HasPrefix(said[2], "FAILED: b") {
		t.Errorf("%q", said)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	enough := errors.New("enough")
	done := 0
	err = Each(ctx, run, []string{"a", "b"}, func(string) ([]Result, error) { done++; cancel(enough); return nil, nil })
	if !errors.Is(err, enough) || done != 1 {
		t.Errorf("Each() = %v after %d measurements, want the cancellation cause after 1", err, done)
	}
}
