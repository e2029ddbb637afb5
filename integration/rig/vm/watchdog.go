package vm

import (
	"bytes"
	"context"
	"errors"
	"os"
	"time"
)

const (
	// bootTimeout bounds the time until the guest is ready to run its program, which is normally ten
	// seconds. With two emulated CPUs, the kernel occasionally hangs before it has printed anything.
	bootTimeout = 2 * time.Minute
	// maxBoots limits how often a machine is started for one program.
	maxBoots = 2

	// readyLine is what the guest writes to its console just before it starts the program.
	readyLine = "raftdv: the guest is ready"
)

var errBootHangs = errors.New("the guest did not finish booting in time; the host may be too busy")

// superviseBoot calls boot, and cancels its context if readyLine has not appeared in the file console
// after bootTimeout. The program has not started then, so the machine is booted again.
func superviseBoot(ctx context.Context, console string, boot func(context.Context) error) error {
	for range maxBoots {
		attempt, cancel := context.WithCancelCause(ctx)
		watchdog := time.AfterFunc(bootTimeout, func() {
			text, _ := os.ReadFile(console)
			if !bytes.Contains(text, []byte(readyLine)) {
				cancel(errBootHangs)
			}
		})

		err := boot(attempt)
		watchdog.Stop()
		cancel(nil)

		if !errors.Is(context.Cause(attempt), errBootHangs) {
			return err
		}
	}
	return errBootHangs
}
