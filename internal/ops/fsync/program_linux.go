package fsync

import (
	"errors"
	"fmt"
	"slices"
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

// callAt is the offset of the system call's number in the arguments of the tracepoint sys_enter.
const callAt = 8

// onEnter returns the program that executes began[thread] = now at the start of each watched call.
func onEnter(p *process, began *ebpf.Map) *ebpf.ProgramSpec {
	// The number is cheaper to check than the process, so it comes first.
	filter := asm.Instructions{asm.LoadMem(asm.R0, asm.R1, callAt, asm.DWord)}
	for _, number := range calls {
		filter = append(filter, asm.JEq.Imm(asm.R0, int32(number), "process"))
	}
	filter = append(filter, asm.Ja.Label("end"))

	return program("sys_enter", p, filter, asm.Instructions{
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

// onExit returns the program that executes delete(began, thread). It runs at the end of every
// system call, because its tracepoint does not tell which. That includes interrupted calls and those
// of killed threads.
func onExit(p *process, began *ebpf.Map) *ebpf.ProgramSpec {
	return program("sys_exit", p, nil, asm.Instructions{
		asm.LoadMapPtr(asm.R1, began.FD()),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, threadAt), // key
		asm.FnMapDeleteElem.Call(),
	})
}

// program returns a program for a raw tracepoint that runs body only for the threads of p. It begins
// with filter, which may jump to the labels "process" and "end".
func program(tracepoint string, p *process, filter, body asm.Instructions) *ebpf.ProgramSpec {
	onlyProcess := asm.Instructions{
		// Store the current thread's IDs in the namespace of p at threadAt and processAt.
		asm.LoadImm(asm.R1, int64(p.namespaceDevice), asm.DWord).WithSymbol("process"),
		asm.LoadImm(asm.R2, int64(p.namespaceInode), asm.DWord),
		asm.Mov.Reg(asm.R3, asm.RFP),
		asm.Add.Imm(asm.R3, threadAt),
		asm.Mov.Imm(asm.R4, 8),           // size of struct bpf_pidns_info
		asm.FnGetNsCurrentPidTgid.Call(), // zeroes both IDs for a thread in another namespace

		// Skip the body in any other process.
		asm.LoadMem(asm.R0, asm.RFP, processAt, asm.Word),
		asm.JNE.Imm(asm.R0, int32(p.innerID), "end"),
	}
	end := asm.Instructions{asm.Mov.Imm(asm.R0, 0).WithSymbol("end"), asm.Return()}

	return &ebpf.ProgramSpec{
		Name:         "raftdv_" + strings.TrimPrefix(tracepoint, "sys_"),
		Type:         ebpf.RawTracepoint,
		AttachTo:     tracepoint,
		Instructions: slices.Concat(filter, onlyProcess, body, end),
		License:      "Apache-2.0",
	}
}

// bpfError wraps the error of the eBPF operation what with the likely remedy.
func bpfError(what string, err error) error {
	for _, errno := range []unix.Errno{unix.EPERM, unix.EACCES} {
		if errors.Is(err, errno) { // drop the library's message, which suggests only one cause
			return fmt.Errorf("%s: %w: run as root or with CAP_BPF and CAP_PERFMON; if these are granted, check "+
				"seccomp, kernel lockdown and, before Linux 5.11, ulimit -l", what, errno)
		}
	}
	return fmt.Errorf("%s: %w: run Linux 5.8 or newer with CONFIG_BPF_EVENTS", what, err)
}
