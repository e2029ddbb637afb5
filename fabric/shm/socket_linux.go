package shm

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/fabric/internal/onesided"
)

// maxFiles is the number of descriptors that receive can accept. It exceeds wantedFiles so that
// Join can report surplus descriptors.
const maxFiles = wantedFiles + 2

// openEndpoint checks the directory, takes this member's lock file and listens on its socket. It
// replaces a socket left behind by a killed process, whose lock the kernel has released.
func openEndpoint(cfg *Config) (*endpoint, error) {
	if err := checkDir(cfg.Dir); err != nil {
		return nil, err
	}

	lockPath := filepath.Join(cfg.Dir, fmt.Sprintf("%x.lock", uint64(cfg.Self)))
	lock, err := os.OpenFile(lockPath, os.O_CREATE|os.O_RDWR|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	at := &endpoint{path: socketPath(cfg.Dir, cfg.Self), lock: lock}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		lock.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			return nil, fmt.Errorf("%w: %s", ErrInUse, lock.Name())
		}
		return nil, fmt.Errorf("%w: lock %s: %w", ErrDirectory, lock.Name(), err)
	}

	// With the lock held, an existing socket can only be that of a dead process.
	if err := os.Remove(at.path); err != nil && !errors.Is(err, os.ErrNotExist) {
		lock.Close()
		return nil, fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	at.l, err = net.ListenUnix("unixpacket", &net.UnixAddr{Name: at.path, Net: "unixpacket"})
	if err != nil {
		lock.Close()
		return nil, fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	at.l.SetUnlinkOnClose(false)
	if err := os.Chmod(at.path, 0o600); err != nil {
		at.Close()
		at.remove()
		return nil, fmt.Errorf("%w: %w", ErrDirectory, err)
	}
	return at, nil
}

// checkDir creates the directory if necessary, and returns an error if other users can access it.
func checkDir(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("%w: %w", ErrDirectory, err)
	}

	var st unix.Stat_t
	if err := unix.Lstat(dir, &st); err != nil {
		return fmt.Errorf("%w: %s: %w", ErrDirectory, dir, err)
	}
	switch {
	case st.Mode&unix.S_IFMT != unix.S_IFDIR:
		return fmt.Errorf("%w: %s is not a directory (symbolic links are not allowed)", ErrDirectory, dir)
	case int(st.Uid) != os.Geteuid():
		return fmt.Errorf(
			"%w: %s is owned by user %d, but this process runs as user %d; use a separate directory for each user",
			ErrDirectory, dir, st.Uid, os.Geteuid())
	case st.Mode&0o077 != 0:
		return fmt.Errorf("%w: %s has mode %#o; chmod it to 0700", ErrDirectory, dir, st.Mode&0o777)
	}
	return nil
}

// checkUser returns an error unless the process at the other end of conn runs as the current user.
func checkUser(conn *net.UnixConn) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}

	var cred *unix.Ucred
	var failed error
	if err := raw.Control(func(fd uintptr) {
		cred, failed = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	}); err != nil {
		return err
	}
	if failed != nil {
		return fmt.Errorf("%w: get peer credentials: %w", errForeignUser, failed)
	}

	if int(cred.Uid) != os.Geteuid() {
		return fmt.Errorf("%w: process %d runs as user %d, but this process runs as user %d",
			errForeignUser, cred.Pid, cred.Uid, os.Geteuid())
	}
	return nil
}

// send sends a message with optional file descriptors.
func send(conn *net.UnixConn, b []byte, fds ...int) error {
	_, _, err := conn.WriteMsgUnix(b, unix.UnixRights(fds...), nil)
	return err
}

// receive reads one message and its file descriptors. The caller must close the descriptors, even
// if there is an error.
func receive(conn *net.UnixConn) (b []byte, fds []int, err error) {
	b = make([]byte, onesided.MaxHello)
	oob := make([]byte, unix.CmsgSpace(4*maxFiles))
	n, oobn, flags, _, err := conn.ReadMsgUnix(b, oob)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", onesided.ErrPeerClosed, err)
	}

	messages, err := unix.ParseSocketControlMessage(oob[:oobn])
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", onesided.ErrBadHello, err)
	}
	for i := range messages {
		got, err := unix.ParseUnixRights(&messages[i])
		if err != nil {
			return nil, fds, fmt.Errorf("%w: %w", onesided.ErrBadHello, err)
		}
		fds = append(fds, got...)
	}

	// Check this only now, so that the descriptors of a truncated message are closed too.
	if flags&(unix.MSG_TRUNC|unix.MSG_CTRUNC) != 0 {
		return nil, fds, fmt.Errorf("%w: message is too long or has too many descriptors", onesided.ErrBadHello)
	}
	return b[:n], fds, nil
}

func closeAll(fds []int) {
	for _, fd := range fds {
		unix.Close(fd)
	}
}
