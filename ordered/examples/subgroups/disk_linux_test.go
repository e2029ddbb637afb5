//go:build e2e

package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// hangSignal makes the disk of a child process hang. Virtual time cannot be used for that, because it does not
	// advance during a system call.
	hangSignal = unix.SIGUSR1
	// hungDiskTimeout is far longer than a busy machine needs for the test.
	hungDiskTimeout = time.Minute
)

func init() {
	if len(os.Args) < 2 || os.Args[1] != childCommand {
		return
	}

	signals := make(chan os.Signal, 1)
	signal.Notify(signals, hangSignal)
	go func() {
		<-signals
		if err := hangSyncs(); err != nil {
			panic(err)
		}
	}()
}

// hangSyncs blocks all further syncs of this process, by passing them to a seccomp listener that never answers.
func hangSyncs() error {
	const (
		load        = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		jumpIfEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		decide      = unix.BPF_RET | unix.BPF_K
		allThreads  = unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH
		flags       = allThreads | unix.SECCOMP_FILTER_FLAG_NEW_LISTENER
	)
	filter := []unix.SockFilter{
		{Code: load}, // The number of the system call is at offset 0.
		{Code: jumpIfEqual, K: unix.SYS_FSYNC, Jt: 2},
		{Code: jumpIfEqual, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: decide, K: unix.SECCOMP_RET_ALLOW},
		{Code: decide, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}

	// The thread that installs the filter must be the one that has given up new privileges.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("give up new privileges: %w", err)
	}

	_, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(program)))
	if errno != 0 {
		return fmt.Errorf("install a seccomp filter: %w", errno)
	}
	return nil
}

func TestReplicasOnHungDiskAreReplacedEvenWithoutWrites(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), hungDiskTimeout)
	defer cancel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	cluster, err := startCluster(ctx, testMembers)
	must(err)
	defer cluster.close()

	c := newClient(cluster.peers, dialTCP)
	load := startWorkload(ctx, c, writePause)
	defer load.stop()
	must(load.awaitProgress(ctx))
	load.stop()

	must(cluster.processes[2].Process.Signal(hangSignal))
	p, err := awaitLayout(ctx, c, members{1, 3, 4, 5})
	must(err)

	// The test would prove nothing if the process had ended.
	_, err = c.appliedIndex(ctx, 0, p.Shards[0], 2)
	must(err)

	cluster.kill(1)
	_, err = awaitLayout(ctx, c, members{3, 4, 5})
	must(err)
	must(load.verify(ctx))
}
