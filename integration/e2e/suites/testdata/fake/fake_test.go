// Package fake has tests that pass, fail, hang and leave processes behind, for
// testing the suites command.
package fake

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/dev/testenv"
)

// withDV reports whether this run stands for etcd-dv and not for stock etcd. Only runs for etcd-dv
// receive ETCD_DV_* variables.
var withDV = os.Getenv("ETCD_DV_FAKE") != ""

func TestMain(m *testing.M) {
	// with RAFTDV_HAS set, an unmet requirement could fail a test instead of skipping it
	os.Unsetenv("RAFTDV_HAS")
	code := m.Run()
	if os.Getenv("FAKE_LEAK") != "" {
		fmt.Println("leaked")
		code = 1
	}
	os.Exit(code)
}

func TestPass(t *testing.T) {
	// Imitate a server whose log ends without a newline.
	fmt.Print("a line that does not end")
}

func TestSub(t *testing.T) {
	t.Run("always", func(t *testing.T) {})
	t.Run("some", func(t *testing.T) {
		if withDV && os.Getenv("FAKE_SKIP") != "" {
			lacks(t, "what only stock has")
		}
	})
	t.Run("never", func(t *testing.T) { lacks(t, "what nobody has") })
}

func TestSkip(t *testing.T) { lacks(t, "what this machine has not") }

// lacks skips the test because of an injected, unmet requirement.
func lacks(t *testing.T, what string) {
	testenv.Require(t, testenv.Requirement{Name: what, Probe: func() error { return errors.New("planted") }})
}

func TestDVFails(t *testing.T) {
	if withDV {
		t.Fatal("dv lost a message")
	}
}

func TestStockFails(t *testing.T) {
	if !withDV {
		t.Fatal("stock lost a message")
	}
}

func TestBothFail(t *testing.T) { t.Error("deliberate failure with both stock etcd and etcd-dv") }

// TestFlaky fails the first time that it runs with FAKE_DIR.
func TestFlaky(t *testing.T) {
	mark := filepath.Join(os.Getenv("FAKE_DIR"), fmt.Sprint("ran-", withDV))
	if _, err := os.Stat(mark); err == nil {
		return
	}
	if err := os.WriteFile(mark, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	t.Fatal("deliberate failure on the first run")
}

func TestPanic(t *testing.T) {
	if withDV {
		panic("at the disco")
	}
}

func TestHang(t *testing.T) {
	started(t, "hang")
	time.Sleep(time.Hour)
}

// TestOrphan leaves a process in a session of its own, and its child.
func TestOrphan(t *testing.T) {
	cmd := exec.Command("/bin/sh", "-c", "sleep 3600 & echo $! > $FAKE_DIR/child; wait")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for range 1000 {
		if text, _ := os.ReadFile(filepath.Join(os.Getenv("FAKE_DIR"), "child")); len(text) > 0 {
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	started(t, "orphan")
	if os.Getenv("FAKE_HANG") != "" {
		time.Sleep(time.Hour)
	}
}

func started(t *testing.T, name string) {
	path := filepath.Join(os.Getenv("FAKE_DIR"), name)
	if err := os.WriteFile(path+".new", fmt.Append(nil, os.Getpid()), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
}

// TestNameserver checks that the name servers of the host are unreachable without a delay.
func TestNameserver(t *testing.T) {
	conn, err := net.Dial("udp", net.JoinHostPort(os.Getenv("FAKE_ADDRESS"), "53"))
	if !errors.Is(err, syscall.EHOSTUNREACH) {
		t.Fatalf("dialing the name server = %v, %v, want EHOSTUNREACH", conn, err)
	}
}

// TestNetwork checks that there is a non-loopback address and a default route.
func TestNetwork(t *testing.T) {
	conn, err := net.Dial("udp", "192.0.2.1:9")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	own := conn.LocalAddr().(*net.UDPAddr).IP
	if own.String() != os.Getenv("FAKE_ADDRESS") {
		t.Fatalf("local address is %v, want the value of FAKE_ADDRESS", own)
	}
	l, err := net.Listen("tcp", net.JoinHostPort(own.String(), "0"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
}

// TestLeaves creates a file in its working directory, and fails if the file already exists.
func TestLeaves(t *testing.T) {
	const name = "default.etcd"
	if _, err := os.Stat(name); err == nil {
		t.Fatal("the working directory contains data from another test")
	}
	if err := os.WriteFile(name, nil, 0o644); err != nil {
		t.Fatal(err)
	}
}
