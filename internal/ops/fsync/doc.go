// Package fsync measures how long another process has been blocked on its disk.
//
// In this package, a sync is a call of fsync, fdatasync, write or pwrite64 on a regular file.
// Writes are included because on a frozen file system etcd blocks in write and never reaches fsync.
// Log files (standard output, standard error and files opened with O_APPEND), sockets and pipes are
// excluded.
//
// Two eBPF programs record when a thread of the process enters one of these system calls, and
// delete the record when the call returns. For a long call, /proc then shows whether the thread is
// sleeping in it, and on which file. A process that is stopped or waiting for a CPU is therefore not
// mistaken for a disk stall, and neither is a return that the programs have missed.
//
// The programs have about twenty instructions and are assembled in Go, so no compiler or generated
// code is needed. They read no kernel structures, and differ between architectures only in the
// numbers of the calls. They run for every system call on the machine, at the raw tracepoints
// sys_enter and sys_exit. The tracepoints of the single calls would need perf_event_open, which
// Debian's default of kernel.perf_event_paranoid allows only with CAP_SYS_ADMIN.
//
// The package requires Linux 5.8, CAP_BPF and CAP_PERFMON. Inspecting the process requires
// CAP_SYS_PTRACE, plus CAP_DAC_READ_SEARCH if it belongs to another user.
package fsync

import "errors"

// ErrUnavailable is wrapped by the errors of [Watch] and [Probe], whose text gives the cause and
// the remedy.
var ErrUnavailable = errors.New("cannot detect disk stalls")
