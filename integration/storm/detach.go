package storm

import (
	"os/exec"
	"syscall"
)

// detach puts a worker in its own process group, so that Ctrl-C does not interrupt the simulation
// that it is running.
func detach(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} }
