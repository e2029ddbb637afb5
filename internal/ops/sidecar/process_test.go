package sidecar

import (
	"net"
	"os"
	"strings"
	"testing"
)

// A process on the member's port counts as the member only if it runs as an allowed user.
func TestProcessOfOtherUserOnPeerPortIsNotTakenForEtcd(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if pid, err := listener(l.Addr().(*net.TCPAddr), []int{os.Getuid()}); pid != os.Getpid() {
		t.Errorf("listener() = %d, %v, want this process", pid, err)
	}
	if pid, err := listener(l.Addr().(*net.TCPAddr), []int{os.Getuid() + 1}); err == nil || !strings.Contains(err.Error(), "--etcd-uid") {
		t.Errorf("listener() for another user = %d, %v, want an error that mentions --etcd-uid", pid, err)
	}
}
