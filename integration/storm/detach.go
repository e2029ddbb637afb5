package storm

import (
	"os/exec"
	"syscall"
)

// detach puts a worker in its own process group, so that it finishes its trial after Ctrl-C.
func detach(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} }
