package sidecar

import (
	"net"
	"os"
	"strings"
	"testing"
)

// TestListenerIgnoresProcessOfOtherUser: who listens on the member's port is not the member, unless it is its user.
func TestListenerIgnoresProcessOfOtherUser(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if pid, err := listener(l.Addr().(*net.TCPAddr), []int{os.Getuid()}); pid != os.Getpid() {
		t.Errorf("process %d: %v", pid, err)
	}
	if pid, err := listener(l.Addr().(*net.TCPAddr), []int{os.Getuid() + 1}); err == nil || !strings.Contains(err.Error(), "--etcd-uid") {
		t.Errorf("process %d: %v", pid, err)
	}
}
