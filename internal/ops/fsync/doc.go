// Package fsync measures how long another process has been blocked on its disk.
//
// In this package, a sync is a call of fsync, fdatasync, write or pwrite64 on a regular file.
// Writes are included because on a frozen file system etcd blocks in write and never reaches fsync.
// Log files (standard output, standard error and files opened with O_APPEND), sockets and pipes are
// excluded.
//
// Two eBPF programs on the tracepoints of these system calls record when a thread of the process
// enters a call, and delete the record when the call returns. For a long call, /proc then shows
// whether the thread is sleeping in it, and on which file. A process that is stopped or waiting for
// a CPU is therefore not mistaken for a disk stall. Neither is a missed return, which happens
// because the kernel skips a program while the same CPU is running other eBPF code.
//
// The programs have about twenty instructions and are assembled in Go, so no compiler or generated
// code is needed. They read no kernel structures and are the same on every architecture. The raw
// tracepoints sys_enter and sys_exit would not need tracefs, but would run the programs for every
// system call on the machine. The chosen tracepoints add a few tenths of a microsecond to the four
// calls, in all processes.
//
// The package requires Linux 5.8, CAP_BPF and CAP_PERFMON, and either tracefs at
// /sys/kernel/tracing or CAP_SYS_ADMIN. Inspecting the process requires CAP_SYS_PTRACE, plus
// CAP_DAC_READ_SEARCH if it belongs to another user.
package fsync

import "errors"

// ErrUnavailable is wrapped by the errors of [Watch] and [Probe], whose text gives the cause and
// the remedy.
var ErrUnavailable = errors.New("cannot detect disk stalls")
