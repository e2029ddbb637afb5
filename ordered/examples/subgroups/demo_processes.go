package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/raftdv/dv/fabric"
)

const (
	// childCommand is the variant of the command serve that the demo starts.
	childCommand = "demo-member"
	// listenerFD is the descriptor of the first of exec.Cmd.ExtraFiles.
	listenerFD = 3
)

// A localCluster is a store whose members are child processes.
type localCluster struct {
	dir       string
	list      string // the value of --peers
	peers     map[fabric.MemberID]string
	processes map[fabric.MemberID]*exec.Cmd
}

// startCluster founds a store in a temporary directory, and starts its members.
func startCluster(ctx context.Context, size int) (*localCluster, error) {
	dir, err := os.MkdirTemp("", "subgroups")
	if err != nil {
		return nil, err
	}

	c := &localCluster{dir: dir, processes: map[fabric.MemberID]*exec.Cmd{}}
	if err := c.startAll(ctx, size); err != nil {
		return nil, errors.Join(err, c.close())
	}
	return c, nil
}

func (c *localCluster) startAll(ctx context.Context, size int) (err error) {
	// The children inherit open listeners, so that no other program can take their ports first.
	var listeners []*net.TCPListener
	var addrs []string
	for range size {
		l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			return err
		}
		defer l.Close()
		listeners = append(listeners, l)
		addrs = append(addrs, l.Addr().String())
	}

	c.list = strings.Join(addrs, ",")
	c.peers, err = parsePeers(c.list)
	if err != nil {
		return err
	}

	if err := run(ctx, c.args("found", 1), io.Discard); err != nil {
		return err
	}
	for i, l := range listeners {
		if err := c.start(fabric.MemberID(i+1), l); err != nil {
			return fmt.Errorf("start member %d: %w", i+1, err)
		}
	}
	return nil
}

func (c *localCluster) args(command string, id fabric.MemberID) []string {
	return []string{command, "--peers", c.list, "--id", id.String(), "--dir", filepath.Join(c.dir, id.String())}
}

func (c *localCluster) start(id fabric.MemberID, l *net.TCPListener) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	file, err := l.File()
	if err != nil {
		return err
	}
	defer file.Close()

	cmd := exec.Command(program, c.args(childCommand, id)...)
	cmd.ExtraFiles = []*os.File{file}
	cmd.Stderr = os.Stderr
	if _, err := cmd.StdinPipe(); err != nil { // See serveChild.
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	c.processes[id] = cmd
	return nil
}

// kill ends a member with SIGKILL.
func (c *localCluster) kill(id fabric.MemberID) {
	// The errors only say that the process has exited, and how.
	_ = c.processes[id].Process.Kill()
	_ = c.processes[id].Wait()
	delete(c.processes, id)
}

// close kills all members and deletes their data.
func (c *localCluster) close() error {
	for id := range c.processes {
		c.kill(id)
	}
	return os.RemoveAll(c.dir)
}

// serveChild runs a member of a localCluster. It stops at the end of its standard input, so that it does not outlive
// a parent that is killed.
func serveChild(ctx context.Context, h host) error {
	file := os.NewFile(listenerFD, "listener")
	l, err := net.FileListener(file)
	if err != nil {
		return fmt.Errorf("inherit the demo's listener: %w; use the command serve to start a member by hand", err)
	}
	file.Close()

	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()

	h.log = newLogger(slog.LevelError)
	return serve(ctx, h, l)
}
