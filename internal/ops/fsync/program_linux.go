package fsync

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"
)

// These are offsets on the stack of the eBPF programs. The first two form a struct bpf_pidns_info.
const (
	threadAt  = -8
	processAt = -4
	timeAt    = -16
)

// onEnter returns the program that executes began[thread] = now.
func onEnter(p *process, began *ebpf.Map) *ebpf.ProgramSpec {
	return program("enter", p, asm.Instructions{
		asm.FnKtimeGetNs.Call(),
		asm.StoreMem(asm.RFP, timeAt, asm.R0, asm.DWord),

		asm.LoadMapPtr(asm.R1, began.FD()),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, threadAt), // key
		asm.Mov.Reg(asm.R3, asm.RFP),
		asm.Add.Imm(asm.R3, timeAt), // value
		asm.Mov.Imm(asm.R4, unix.BPF_ANY),
		asm.FnMapUpdateElem.Call(),
	})
}

// onExit returns the program that executes delete(began, thread). It also runs for interrupted
// calls and killed threads.
func onExit(p *process, began *ebpf.Map) *ebpf.ProgramSpec {
	return program("exit", p, asm.Instructions{
		asm.LoadMapPtr(asm.R1, began.FD()),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, threadAt), // key
		asm.FnMapDeleteElem.Call(),
	})
}

// program returns a program that runs body only for the threads of p. Its AttachTo field is the
// prefix of the tracepoint names.
func program(when string, p *process, body asm.Instructions) *ebpf.ProgramSpec {
	all := append(asm.Instructions{
		// Store the current thread's IDs in the namespace of p at threadAt and processAt.
		asm.LoadImm(asm.R1, int64(p.namespaceDevice), asm.DWord),
		asm.LoadImm(asm.R2, int64(p.namespaceInode), asm.DWord),
		asm.Mov.Reg(asm.R3, asm.RFP),
		asm.Add.Imm(asm.R3, threadAt),
		asm.Mov.Imm(asm.R4, 8),           // size of struct bpf_pidns_info
		asm.FnGetNsCurrentPidTgid.Call(), // zeroes both IDs for a thread in another namespace

		// Skip the body in any other process.
		asm.LoadMem(asm.R0, asm.RFP, processAt, asm.Word),
		asm.JNE.Imm(asm.R0, int32(p.innerID), "end"),
	}, body...)

	// Return 1, because 0 would hide the event from other tracers.
	all = append(all, asm.Mov.Imm(asm.R0, 1).WithSymbol("end"), asm.Return())
	return &ebpf.ProgramSpec{
		Name:         "raftdv_" + when,
		Type:         ebpf.TracePoint,
		AttachTo:     "sys_" + when + "_",
		Instructions: all,
		License:      "Apache-2.0",
	}
}

// bpfError wraps the error of the eBPF operation what with the likely remedy.
func bpfError(what string, err error) error {
	for _, errno := range []unix.Errno{unix.EPERM, unix.EACCES} {
		if errors.Is(err, errno) { // drop the library's message, which suggests only one cause
			return fmt.Errorf("%s: %w: run as root or with CAP_BPF and CAP_PERFMON; if these are granted, check "+
				"seccomp, kernel lockdown, kernel.perf_event_paranoid and, before Linux 5.11, ulimit -l", what, errno)
		}
	}
	return fmt.Errorf("%s: %w: run Linux 5.8 or newer with CONFIG_BPF_EVENTS", what, err)
}

const tracefsPath = "/sys/kernel/tracing"

// openTracefs opens tracefs, which lists the tracepoint IDs. If tracefs is not mounted, as in most
// containers, openTracefs creates a detached mount that disappears when the file is closed.
// link.Tracepoint of cilium/ebpf cannot use such a mount.
func openTracefs() (*os.File, error) {
	_, absent := os.Stat(tracefsPath + "/events")
	if absent == nil {
		return os.Open(tracefsPath)
	}

	mount, err := mountTracefs()
	if err != nil {
		return nil, fmt.Errorf("tracefs is unavailable (%w) and cannot be mounted (%w): "+
			"run mount -t tracefs tracefs %s, "+
			"expose it to the container and make it readable by this user; or grant CAP_SYS_ADMIN",
			absent, err, tracefsPath)
	}
	return os.NewFile(uintptr(mount), "tracefs"), nil
}

func mountTracefs() (int, error) {
	config, err := unix.Fsopen("tracefs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return 0, err
	}
	defer unix.Close(config)

	if err := unix.FsconfigCreate(config); err != nil {
		return 0, err
	}
	return unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_RDONLY)
}

// attach runs the program at a system call tracepoint on all CPUs until the returned file is
// closed.
func attach(tracefs *os.File, tracepoint string, program *ebpf.Program) (*os.File, error) {
	text, err := os.ReadFile(pathIn(tracefs, "events/syscalls/"+tracepoint+"/id"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("there is no tracepoint %s: "+
			"run a kernel with CONFIG_FTRACE_SYSCALLS and without lockdown=confidentiality", tracepoint)
	}
	if err != nil {
		return nil, fmt.Errorf("tracepoint %s: %w: let this user read %s", tracepoint, err, tracefsPath)
	}
	id, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	if err != nil {
		return nil, fmt.Errorf("tracepoint %s: %w", tracepoint, err)
	}

	// The perf event only keeps the program attached. It counts nothing, so its CPU does not
	// matter.
	attr := unix.PerfEventAttr{Type: unix.PERF_TYPE_TRACEPOINT, Config: id, Bits: unix.PerfBitDisabled}
	fd, err := unix.PerfEventOpen(&attr, -1, 0, -1, unix.PERF_FLAG_FD_CLOEXEC)
	if err != nil {
		return nil, bpfError("open the tracepoint "+tracepoint, err)
	}

	if err := unix.IoctlSetInt(fd, unix.PERF_EVENT_IOC_SET_BPF, program.FD()); err != nil {
		unix.Close(fd)
		return nil, bpfError("attach to the tracepoint "+tracepoint, err)
	}
	return os.NewFile(uintptr(fd), tracepoint), nil
}
