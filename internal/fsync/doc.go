// Package fsync tells how long another process has been waiting for its disk.
//
// A sync, here, is a call of fsync, fdatasync, write or pwrite64 on a regular
// file. Writes count because on a frozen file system a member hangs in them and
// never gets to fsync. Logs do not count: standard output, standard error and
// files opened with O_APPEND. Sockets and pipes never do.
//
// Two eBPF programs on the tracepoints of these calls note when each thread of
// the process entered one, and forget it when the call returns. For a call that
// lasts, /proc then tells whether the thread sleeps in it, and on which file.
// So a process that is stopped or waits for a core is not blamed on its disk,
// and neither is a return that the kernel did not report: it skips a program
// while the same core is busy with another use of eBPF.
//
// The programs are some twenty instructions, written in Go: there is no
// compiler to install and no generated code. They read no kernel structure and
// are the same on every architecture. The raw tracepoints sys_enter and
// sys_exit would need no tracefs, but would run them for every system call of
// the machine. These add some tenths of a microsecond to the four calls, for all.
//
// It needs Linux 5.8, CAP_BPF and CAP_PERFMON; tracefs at /sys/kernel/tracing,
// or CAP_SYS_ADMIN to do without; and to look at the process CAP_SYS_PTRACE,
// with CAP_DAC_READ_SEARCH if it is another user's.
package fsync

import "errors"

// ErrUnavailable is wrapped by the errors of [Watch] and [Probe]. Their text
// says why syncs cannot be watched and what turns it on.
var ErrUnavailable = errors.New("a hanging disk cannot be seen")
