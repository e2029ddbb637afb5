package doctor

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// cardClockOffset returns by at least how much the PTP clock of a network device is ahead of CLOCK_TAI.
func cardClockOffset(device string) (time.Duration, error) {
	socket, err := newUDPSocket()
	if err != nil {
		return 0, err
	}
	defer unix.Close(socket)

	info, err := unix.IoctlGetEthtoolTsInfo(socket, device)
	if err != nil {
		return 0, fmt.Errorf("find the PTP clock: %w", err)
	}
	if info.Phc_index < 0 {
		return 0, errors.New("the device has no PTP clock")
	}

	clock, err := os.Open(fmt.Sprint("/dev/ptp", info.Phc_index))
	if err != nil {
		return 0, fmt.Errorf("%w: run as root on the host", err)
	}
	defer clock.Close()
	return offsetFromTAI(unix.ClockGettime, unix.FdToClockID(int(clock.Fd())))
}

// offsetFromTAI returns by at least how much a clock is ahead of CLOCK_TAI, or a negative duration if it is behind.
// It reads CLOCK_TAI before and after that clock, so that a delay of this process does not count.
func offsetFromTAI(read func(clock int32, to *unix.Timespec) error, clock int32) (time.Duration, error) {
	var before, now, after unix.Timespec
	if err := errors.Join(read(unix.CLOCK_TAI, &before), read(clock, &now), read(unix.CLOCK_TAI, &after)); err != nil {
		return 0, fmt.Errorf("read the clocks: %w", err)
	}

	nearest := min(max(now.Nano(), before.Nano()), after.Nano())
	return time.Duration(now.Nano() - nearest), nil
}
