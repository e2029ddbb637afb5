package sidecar

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/procfs"

	"github.com/raftdv/dv/internal/fsync"
)

const (
	// leaderCheckInterval is how often the process of a leader is looked at, and lookSeldom any other. It is stopped when two looks say so.
	leaderCheckInterval = 25 * time.Millisecond
	checkInterval       = 250 * time.Millisecond
	// A sync is slow after 1/slowShare of the time after which it hangs. So if all disks stall
	// together, the followers' observers know before the leader's does, although they look less often.
	slowShare = 4
	// tcpListen is the state of a socket in /proc/net/tcp.
	tcpListen = 10

	processAccessHint = "the observer has to run as root or as etcd's user, in the host's namespaces of processes and of the network"
)

func procFile(pid int, name string) string { return "/proc/" + strconv.Itoa(pid) + "/" + name }

func processes() (pids []int) {
	all, _ := procfs.AllProcs() // without /proc there are none
	for _, p := range all {
		pids = append(pids, p.PID)
	}
	return pids
}

// Owner is the user who has started a process.
func Owner(pid int) (uid int, err error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return -1, err
	}
	status, err := p.NewStatus()
	if err != nil {
		return -1, err
	}
	return int(status.UIDs[0]), nil
}

// listener finds the process of one of the owners that listens at an address. That is the member, whatever its program is called.
func listener(at *net.TCPAddr, owners []int) (pid int, err error) {
	fs, err := procfs.NewFS("/proc/self")
	if err != nil {
		return 0, err
	}
	v4, _ := fs.NetTCP()
	v6, _ := fs.NetTCP6() // a kernel may lack either
	var sockets []string
	err = fmt.Errorf("nothing listens at %s", at)
	for _, s := range append(v4, v6...) {
		switch {
		case s.St != tcpListen || int(s.LocalPort) != at.Port || !s.LocalAddr.Equal(at.IP) && !s.LocalAddr.IsUnspecified():
		case slices.Contains(owners, int(s.UID)):
			sockets = append(sockets, fmt.Sprintf("socket:[%d]", s.Inode))
		default:
			err = fmt.Errorf("user %d listens at %s: if that is etcd's, say so with --etcd-uid", s.UID, at)
		}
	}
	if sockets == nil {
		return 0, err
	}
	for _, pid := range slices.Backward(processes()) { // it has mostly just started
		p, err := procfs.NewProc(pid)
		if err != nil {
			continue
		}
		if files, _ := p.FileDescriptorTargets(); slices.ContainsFunc(files, func(f string) bool { return slices.Contains(sockets, f) }) {
			return pid, nil
		}
	}
	return 0, fmt.Errorf("the process that listens at %s cannot be seen: %s", at, processAccessHint)
}

// process is one run of the member.
type process struct {
	pid    int
	fd     *os.File       // readable when it has ended
	exited chan struct{}  // closed then
	stat   *os.File       // kept open: that is most of the cost of a look
	syncs  *fsync.Watcher // nil: they cannot be seen here
}

// openProcess leaves the waiting to Go's poller. While a thread waits in a system call of its own, the runtime
// wakes hundreds of times a second to look after it.
func openProcess(pid int) (*process, error) {
	fd, err := openPidfd(pid)
	if err != nil {
		return nil, fmt.Errorf("watch process %d, which needs Linux 5.3: %w", pid, err)
	}
	p := &process{pid: pid, fd: os.NewFile(uintptr(fd), "pidfd"), exited: make(chan struct{})}
	raw, err := p.fd.SyscallConn()
	if err == nil {
		p.stat, err = os.Open(procFile(pid, "stat"))
	}
	// Only a file that the poller has taken can have a deadline.
	if err = cmp.Or(err, p.fd.SetReadDeadline(time.Time{})); err != nil {
		p.close()
		return nil, fmt.Errorf("watch process %d: %w", pid, err)
	}
	go func() {
		if raw.Read(readable) == nil {
			close(p.exited)
		}
	}()
	return p, nil
}

func (p *process) close() {
	p.fd.Close()
	p.stat.Close()
	if p.syncs != nil {
		p.syncs.Close()
	}
}

// watch tells each change of the process's health, until it has ended or ctx has. A sync hangs after hang.
func (p *process) watch(ctx context.Context, hang time.Duration, leads func() bool, tell func(health)) {
	var told, before health
	for {
		every := checkInterval
		if leads() {
			every = leaderCheckInterval
		}
		select {
		case <-ctx.Done():
			return
		case <-p.exited:
			tell(exited)
			return
		case <-time.After(every):
		}
		h := p.check(hang)
		if h != told && (h != stopped || before == stopped) {
			told = h
			tell(h)
		}
		before = h
	}
}

func (p *process) check(hang time.Duration) health {
	var head [128]byte // numbers only follow
	n, err := p.stat.ReadAt(head[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return unknown
	}
	stat := head[:n]
	// The state follows the name, which is in parentheses and may hold anything.
	if i := bytes.LastIndexByte(stat, ')'); i >= 0 && bytes.HasPrefix(stat[i:], []byte(") T")) {
		return stopped
	}
	if p.syncs != nil {
		if d, err := p.syncs.Oldest(); err == nil && d >= hang {
			return diskStalled
		} else if err == nil && d >= hang/slowShare {
			return diskSlow
		}
	}
	return healthy
}
