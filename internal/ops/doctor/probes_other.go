//go:build !linux

package doctor

import (
	"context"
	"runtime"
)

// machine is empty because the probes are implemented only for Linux.
type machine struct{}

func thisMachine() *machine { return &machine{} }

func (*machine) kernel() string { return runtime.GOOS }

func (*machine) checkSchedule(context.Context, Options) Report { return Report{} }

var probes []probe
