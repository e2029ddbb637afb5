package sidecar

import (
	"bytes"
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

	"github.com/raftdv/dv/internal/ops/fsync"
)

const (
	// leaderCheckInterval is how often a leader's process is checked, and checkInterval applies to
	// any other member. A process counts as stopped after two consecutive checks.
	leaderCheckInterval = 25 * time.Millisecond
	checkInterval       = 250 * time.Millisecond
	// An fsync counts as slow once it has taken 1/slowShare of the time after which it counts as
	// stalled. If all disks stall together, the followers' sidecars therefore notice before the
	// leader's does, although they check less often.
	slowShare = 4
	// tcpListen is the state of a listening socket in /proc/net/tcp.
	tcpListen = 10

	processAccessHint = "the sidecar must run as root or as etcd's user, in the host's PID and network namespaces"
)

func procFile(pid int, name string) string { return "/proc/" + strconv.Itoa(pid) + "/" + name }

func processes() (pids []int) {
	all, _ := procfs.AllProcs() // the list is empty without /proc
	for _, p := range all {
		pids = append(pids, p.PID)
	}
	return pids
}

// Owner returns the real user ID of a process.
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

// listener returns the process that listens at the address and belongs to one of owners. This
// identifies the member regardless of the name of its binary.
func listener(at *net.TCPAddr, owners []int) (pid int, err error) {
	fs, err := procfs.NewFS("/proc/self")
	if err != nil {
		return 0, err
	}

	// The kernel may lack IPv4 or IPv6. Netlink, which procfs recommends, needs a kernel module that these files do not.
	v4, _ := fs.NetTCP()  //nolint:staticcheck // see above
	v6, _ := fs.NetTCP6() //nolint:staticcheck // see above

	var sockets []string
	err = fmt.Errorf("no process listens at %s", at)
	for _, s := range append(v4, v6...) {
		atHost := s.LocalAddr.Equal(at.IP) || s.LocalAddr.IsUnspecified()
		listens := s.St == tcpListen && int(s.LocalPort) == at.Port && atHost
		if !listens {
			continue
		}

		if slices.Contains(owners, int(s.UID)) {
			// This is how the socket appears among the links in /proc/PID/fd.
			sockets = append(sockets, fmt.Sprintf("socket:[%d]", s.Inode))
		} else {
			err = fmt.Errorf("a process of user %d, which is not known as etcd's user, listens at %s: "+
				"if it is etcd, pass that user with --etcd-uid", s.UID, at)
		}
	}
	if sockets == nil {
		return 0, err
	}

	// Search the highest process IDs first, because the member has usually just started.
	for _, pid := range slices.Backward(processes()) {
		p, err := procfs.NewProc(pid)
		if err != nil {
			continue
		}
		files, _ := p.FileDescriptorTargets()
		if slices.ContainsFunc(files, func(f string) bool { return slices.Contains(sockets, f) }) {
			return pid, nil
		}
	}
	return 0, fmt.Errorf("cannot find the process that listens at %s: %s", at, processAccessHint)
}

// process monitors one process of the member.
type process struct {
	pid    int
	fd     *os.File       // pidfd, which becomes readable when the process exits
	exited chan struct{}  // closed when the process exits
	stat   *os.File       // kept open, because opening is most of the cost of a check
	syncs  *fsync.Watcher // nil if disk monitoring is unavailable
}

// openProcess starts monitoring pid. It waits for the exit through Go's network poller, because a
// thread that blocks in a system call makes the runtime wake up hundreds of times a second.
func openProcess(pid int) (*process, error) {
	fd, err := openPidfd(pid)
	if err != nil {
		return nil, fmt.Errorf("watch process %d (requires Linux 5.3): %w", pid, err)
	}

	p := &process{pid: pid, fd: os.NewFile(uintptr(fd), "pidfd"), exited: make(chan struct{})}
	raw, err := p.fd.SyscallConn()
	if err == nil {
		p.stat, err = os.Open(procFile(pid, "stat"))
	}
	if err == nil {
		// Setting a deadline fails unless the file is registered with the poller.
		err = p.fd.SetReadDeadline(time.Time{})
	}
	if err != nil {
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

// watch calls the function tell for each change of the process's health, until the process exits or
// ctx is done. An fsync that lasts for the duration hang counts as a stalled disk.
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

		// A brief stop is not worth an election, so a stop must be seen twice in a row.
		h := p.check(hang)
		confirmed := h != stopped || before == stopped
		if h != told && confirmed {
			told = h
			tell(h)
		}
		before = h
	}
}

func (p *process) check(hang time.Duration) health {
	// The start of /proc/PID/stat is enough, because only numeric fields follow the process state.
	var head [128]byte
	n, err := p.stat.ReadAt(head[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return unknown
	}
	stat := head[:n]

	// The state follows the command name, which is in parentheses and may contain any character.
	if i := bytes.LastIndexByte(stat, ')'); i >= 0 && bytes.HasPrefix(stat[i:], []byte(") T")) {
		return stopped
	}

	if p.syncs == nil {
		return healthy
	}
	oldest, err := p.syncs.Oldest()
	switch {
	case err != nil:
		return healthy // A failure of the monitoring says nothing about the disk.
	case oldest >= hang:
		return diskStalled
	case oldest >= hang/slowShare:
		return diskSlow
	}
	return healthy
}
