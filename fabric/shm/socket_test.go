//go:build linux

package shm

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/onesided"
	"github.com/raftdv/dv/internal/testenv"
)

// What a hello has to bring is checked before anything is done with it, and nothing of it stays open.
func TestInvalidDescriptorsAreRefusedAndClosed(t *testing.T) {
	dir := testDir(t)
	p := mustPort(t, config(dir, self), newListener())
	if err := p.Connect(dialer, Session{PeerIncarnation: 1, Key: testKey}); err != nil {
		t.Fatal(err)
	}
	before := openFiles(t)
	for name, tc := range map[string]struct {
		files func(bell, event, segment int) []int
		want  string
	}{
		"none":                {func(_, _, _ int) []int { return nil }, "0 descriptors"},
		"one":                 {func(b, _, _ int) []int { return []int{b} }, "1 descriptors"},
		"two":                 {func(b, _, s int) []int { return []int{b, s} }, "2 descriptors"},
		"four":                {func(b, e, s int) []int { return []int{b, e, s, b} }, "4 descriptors"},
		"more":                {func(b, _, _ int) []int { return []int{b, b, b, b, b, b, b, b} }, "longer"},
		"the wrong way round": {func(b, e, s int) []int { return []int{s, e, b} }, "memory is not"},
		"no memory":           {func(b, e, _ int) []int { return []int{b, e, 0} }, "memory is not"},
		"no event":            {func(b, _, s int) []int { return []int{b, s, s} }, "not an event"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := config(dir, dialer)
			m, err := newMedium(&cfg)
			if err != nil {
				t.Fatal(err)
			}
			q := onesided.New(cfg.Options, &wrongFiles{m, tc.files}, fabric.Capabilities{Name: "shm"}, newListener())
			defer q.Close()
			if err := q.Connect(self, Session{PeerIncarnation: 1, Key: testKey, Address: p.Socket()}); err != nil {
				t.Fatal(err)
			}
			for {
				err := q.Send([]fabric.Outgoing{{To: []fabric.MemberID{self}}})
				if errors.Is(err, onesided.ErrRefused) {
					if !strings.Contains(err.Error(), tc.want) {
						t.Errorf("%v, want %q", err, tc.want)
					}
					return
				}
				runtime.Gosched()
			}
		})
	}
	p.Close()
	// The port's own listener, doorbell and lock have gone, too.
	if now := openFiles(t); now > before {
		t.Errorf("%d files are open, %d before: descriptors of strangers were kept", now, before)
	}
}

// wrongFiles sends other descriptors with a hello than it should.
type wrongFiles struct {
	*medium
	files func(bell, event, segment int) []int
}

func (m *wrongFiles) Dial(address string) (onesided.Conn, error) {
	c, err := m.medium.Dial(address)
	if err != nil {
		return nil, err
	}
	return &wrongConn{c.(*conn), m}, nil
}

type wrongConn struct {
	*conn
	m *wrongFiles
}

func (c *wrongConn) SendHello(b []byte) error {
	return send(c.UnixConn, b, c.m.files(c.bell.mem.fd, int(c.bell.event), c.file)...)
}

func TestUnsafeDirectoryIsRejected(t *testing.T) {
	open := func(dir string, id fabric.MemberID) error {
		p, err := New(config(dir, id), newListener())
		if err == nil {
			p.Close()
		}
		return err
	}
	base := testDir(t)
	fresh := filepath.Join(base, "a", "b")
	if err := open(fresh, 1); err != nil {
		t.Fatal(err)
	}
	if st, err := os.Stat(fresh); err != nil || st.Mode().Perm() != 0o700 {
		t.Errorf("directory made: %v, %v", st.Mode(), err)
	}
	link := filepath.Join(base, "link")
	if err := os.Symlink(fresh, link); err != nil {
		t.Fatal(err)
	}
	for _, end := range []string{"", "/", "/.", "//"} {
		if err := open(link+end, 1); !errors.Is(err, ErrDirectory) {
			t.Errorf("a link with %q behind it: %v", end, err)
		}
	}
	// The system takes this for a directory that nobody else reaches, path/filepath for base.
	if err := errors.Join(os.Chmod(base, 0o755), open(link+"/..", 1), os.Chmod(base, 0o700)); !errors.Is(err, ErrDirectory) {
		t.Errorf("a directory was checked, and another one used: %v", err)
	}
	if err := open(fresh+"/", 1); err != nil {
		t.Errorf("a directory with a slash behind it: %v", err)
	}
	if err := os.WriteFile(filepath.Join(base, "file"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := open(filepath.Join(base, "file"), 1); !errors.Is(err, ErrDirectory) {
		t.Errorf("a file: %v", err)
	}
	for _, mode := range []os.FileMode{0o755, 0o710, 0o702} {
		if err := os.Chmod(fresh, mode); err != nil {
			t.Fatal(err)
		}
		if err := open(fresh, 1); !errors.Is(err, ErrDirectory) || !strings.Contains(err.Error(), "chmod") {
			t.Errorf("mode %v: %v", mode, err)
		}
	}
}

func TestSocketIsExclusiveAndReplacedAfterCrash(t *testing.T) {
	dir := testDir(t)
	cfg := config(dir, self)
	first := newTestPort(t, cfg, newListener())
	socket := socketPath(dir, self)
	for _, name := range []string{socket, strings.TrimSuffix(socket, ".sock") + ".lock"} {
		if st, err := os.Stat(name); err != nil || st.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v", name, st.Mode(), err)
		}
	}
	if _, err := New(cfg, newListener()); !errors.Is(err, ErrInUse) {
		t.Errorf("a second port of one member: %v", err)
	}
	mustPort(t, config(dir, dialer), newListener()) // another member may
	first.m.crashed = true
	first.Close()
	if _, err := os.Stat(socket); err != nil {
		t.Fatalf("the test needs a socket that was left behind: %v", err)
	}
	second := mustPort(t, cfg, newListener())
	second.Close()
	if _, err := os.Stat(second.Socket()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a closed port leaves its socket behind: %v", err)
	}
}

func TestOtherUserIsRejected(t *testing.T) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fds[1])
	f := os.NewFile(uintptr(fds[0]), "pair")
	c, err := net.FileConn(f)
	f.Close()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := checkUser(c.(*net.UnixConn)); err != nil {
		t.Errorf("this process itself: %v", err)
	}
	testenv.Require(t, testenv.Root()) // who can be another user
	// The other end keeps the user that made the pair.
	done := make(chan error)
	go func() { // on a thread that ends with the goroutine
		done <- asUser(12345, func() error { return checkUser(c.(*net.UnixConn)) })
	}()
	if err := <-done; !errors.Is(err, ErrForeignUser) {
		t.Errorf("another user: %v", err)
	}
}
