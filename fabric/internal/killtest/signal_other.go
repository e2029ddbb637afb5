//go:build !unix

package killtest

import (
	"errors"
	"fmt"
	"os"
)

var errNoJobControl = fmt.Errorf("suspending a process requires Unix signals: %w", errors.ErrUnsupported)

func suspendProcess(*os.Process) error { return errNoJobControl }

func resumeProcess(*os.Process) error { return errNoJobControl }
