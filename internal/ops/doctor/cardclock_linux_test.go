package doctor

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestDelayBetweenReadingsIsNoClockOffset(t *testing.T) {
	const card, delay = -1, time.Second
	for offset, want := range map[time.Duration]time.Duration{0: 0, 37 * delay: 36 * delay, -37 * delay: -36 * delay} {
		now := time.Hour
		read := func(clock int32, to *unix.Timespec) error {
			now += delay
			*to = unix.NsecToTimespec(int64(now))
			if clock == card {
				*to = unix.NsecToTimespec(int64(now + offset))
			}
			return nil
		}
		if got, err := offsetFromTAI(read, card); got != want || err != nil {
			t.Errorf("with a true offset of %v, got %v, want %v: %v", offset, got, want, err)
		}
	}
}

func TestDeviceWithoutPTPClockHasNoOffset(t *testing.T) {
	if offset, err := cardClockOffset("lo"); err == nil {
		t.Errorf("the loopback device has the offset %v, want an error", offset)
	}
}
