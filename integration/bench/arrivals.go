package bench

import (
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// generateArrivals sends the times of a Poisson process with the given rate per second, each as soon as it has come,
// until stop returns true. A slow receiver gets the times late, but does not change them.
func generateArrivals(rate int, seed uint64, arrivals chan<- time.Time, stop func() bool) error {
	// Go's timers fire up to a millisecond late, which would gather the arrivals in bursts. A sleeping thread
	// would keep one of the runtime's processors from the member.
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return fmt.Errorf("create a timer: %w", err)
	}
	timer := os.NewFile(uintptr(fd), "timer")
	defer timer.Close()

	random := rand.New(rand.NewPCG(seed, 0))
	meanGap := float64(time.Second) / float64(rate)
	var expirations [8]byte
	for due := time.Now(); !stop(); {
		due = due.Add(time.Duration(random.ExpFloat64() * meanGap))

		if wait := time.Until(due); wait > 0 {
			if err := unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(wait))}, nil); err != nil {
				return fmt.Errorf("set a timer: %w", err)
			}
			if _, err := timer.Read(expirations[:]); err != nil {
				return err
			}
		}
		arrivals <- due
	}
	return nil
}
