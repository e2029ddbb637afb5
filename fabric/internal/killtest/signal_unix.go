//go:build unix

package killtest

import (
	"os"
	"syscall"
)

// suspendProcess stops p until resumeProcess is called.
func suspendProcess(p *os.Process) error { return p.Signal(syscall.SIGSTOP) }

func resumeProcess(p *os.Process) error { return p.Signal(syscall.SIGCONT) }
