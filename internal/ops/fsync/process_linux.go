package fsync

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// A process gives access to the /proc entries of the watched process. eBPF identifies the process
// and its threads by their inner IDs, from its own PID namespace. /proc uses the outer IDs, from
// the watcher's namespace.
type process struct {
	// dir is /proc/PID. It keeps referring to this process even if the PID is reused.
	dir             *os.File
	namespaceDevice uint64
	namespaceInode  uint64
	innerID         uint32
	// outerIDs maps inner to outer thread IDs, as of the last scan.
	outerIDs map[uint32]string
}

func openProcess(pid int) (*process, error) {
	dir, err := os.Open("/proc/" + strconv.Itoa(pid))
	if err != nil {
		return nil, fmt.Errorf("process %d: %w: specify a running process, and share its PID namespace (hostPID)",
			pid, err)
	}

	p := &process{dir: dir}
	if err := p.identify(); err != nil {
		dir.Close()
		if errors.Is(err, fs.ErrPermission) {
			return nil, fmt.Errorf("inspect process %d: %w: grant CAP_SYS_PTRACE, and CAP_DAC_READ_SEARCH "+
				"if it belongs to another user; if these are granted, check AppArmor, SELinux and "+
				"kernel.yama.ptrace_scope", pid, err)
		}
		return nil, fmt.Errorf("inspect process %d: %w", pid, err)
	}
	return p, nil
}

func (p *process) identify() (err error) {
	// Check permissions early with the file that requires the most privileges.
	if _, err := os.ReadFile(pathIn(p.dir, "syscall")); err != nil {
		return err
	}

	var ns unix.Stat_t
	if err := unix.Stat(pathIn(p.dir, "ns/pid"), &ns); err != nil {
		return fmt.Errorf("stat PID namespace: %w", err)
	}

	// Within the kernel a device's minor number has 20 bits.
	p.namespaceDevice = uint64(unix.Major(uint64(ns.Dev)))<<20 | uint64(unix.Minor(uint64(ns.Dev)))
	p.namespaceInode = ns.Ino
	p.innerID, err = p.number("status", "NSpid", 10)
	return err
}

// waitsForDisk reports whether the thread is sleeping in a watched system call on a regular file
// that is not a log.
func (p *process) waitsForDisk(thread uint32) (bool, error) {
	outer, err := p.outerID(thread)
	if err != nil {
		return false, err
	}
	text, err := os.ReadFile(pathIn(p.dir, "task/"+outer+"/syscall"))
	if err != nil {
		// The thread may have exited, and a new one may get its inner ID.
		delete(p.outerIDs, thread)
		return false, err
	}

	// The /proc file that names the current system call contains "running" if the thread is on a
	// CPU or runnable.
	var number, fd int
	if n, _ := fmt.Sscanf(string(text), "%d 0x%x", &number, &fd); n < 2 {
		return false, nil
	}
	if !slices.Contains(calls, number) {
		return false, nil
	}
	return p.isDataFile(fd)
}

// isDataFile reports whether the process's file descriptor is a regular file that is not a log.
func (p *process) isDataFile(fd int) (bool, error) {
	if fd <= unix.Stderr {
		return false, nil
	}

	// Without DONT_SYNC, a network file system would contact its server, which may be the cause of
	// the stall.
	var file unix.Statx_t
	err := unix.Statx(int(p.dir.Fd()), "fd/"+strconv.Itoa(fd), unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &file)
	if err != nil {
		return false, fmt.Errorf("file descriptor %d: %w", fd, err)
	}
	if file.Mode&unix.S_IFMT != unix.S_IFREG {
		return false, nil
	}

	// Loggers open their files with O_APPEND. The WAL and the database do not.
	flags, err := p.number("fdinfo/"+strconv.Itoa(fd), "flags", 8)
	return err == nil && flags&unix.O_APPEND == 0, err
}

// outerID returns the name of a thread's directory in /proc.
func (p *process) outerID(thread uint32) (string, error) {
	if outer, ok := p.outerIDs[thread]; ok {
		return outer, nil
	}

	// The thread is new. /proc has no index by inner ID, so scan all threads.
	tasks, err := os.ReadDir(pathIn(p.dir, "task"))
	if err != nil {
		return "", err
	}
	p.outerIDs = make(map[uint32]string, len(tasks))
	for _, task := range tasks {
		if inner, err := p.number("task/"+task.Name()+"/status", "NSpid", 10); err == nil {
			p.outerIDs[inner] = task.Name()
		} else if !gone(err) {
			return "", err
		}
	}

	if outer, ok := p.outerIDs[thread]; ok {
		return outer, nil
	}
	return "", unix.ESRCH
}

// number returns the last number in the line "key: …" of one of the process's files.
func (p *process) number(file, key string, base int) (uint32, error) {
	text, err := os.ReadFile(pathIn(p.dir, file))
	if err != nil {
		return 0, err
	}

	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, key+":") {
			words := strings.Fields(line)
			n, err := strconv.ParseUint(words[len(words)-1], base, 32)
			return uint32(n), err
		}
	}
	return 0, fmt.Errorf("process file %s has no %s line", file, key)
}

// gone reports whether err means that a process, thread or file descriptor no longer exists.
func gone(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ESRCH) }

// pathIn returns a path to name within the open directory dir. Unlike with os.Root, symbolic links
// may lead outside it.
func pathIn(dir *os.File, name string) string {
	return fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), name)
}
