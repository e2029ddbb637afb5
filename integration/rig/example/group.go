package example

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/slowdisk"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// Size is the number of members of a group.
	Size = 3

	// maxIdleConns is the number of connections to one member that the clients keep open.
	maxIdleConns = 64
	// retryEvery is the pause between the attempts of PutEventually.
	retryEvery = 20 * time.Millisecond
	// closeTimeout bounds the wait for the members to exit.
	closeTimeout = time.Minute
)

// ErrNoKey is returned by Get if the member has no value for the key.
var ErrNoKey = errors.New("no such key")

// A Kind describes an example and its command line.
type Kind struct {
	Program  cluster.Program
	Flags    []string // for every start
	urlsFlag string
	grows    bool // the group is founded at one member, which adds the others
}

// KV returns the key-value example on raft.
func KV() Kind {
	return Kind{
		Program:  cluster.Program{Name: "kv", Package: "github.com/raftdv/dv/raftdv/examples/kv"},
		urlsFlag: "--cluster",
	}
}

// DurableTable returns the table example as a durable ordered group.
func DurableTable() Kind {
	return Kind{
		Program:  cluster.Program{Name: "table", Package: "github.com/raftdv/dv/ordered/examples/table"},
		Flags:    []string{"--durable"},
		urlsFlag: "--peers",
		grows:    true,
	}
}

// A Group is the processes of one example. Members are numbered from 0. Only Put, PutEventually and Get
// are safe for concurrent use.
type Group struct {
	// Disks holds the disk of each member.
	Disks *slowdisk.Set

	canLosePower bool
	kind         Kind
	binary       string
	dir          string
	client       *http.Client
	members      [Size]member
}

type member struct {
	peerURL    string
	clientAddr string
	process    *cluster.Process // nil while the member is down
}

// New builds an example and creates its disks below dir, which also receives the members' logs. It starts
// no member. The caller must close the group.
func New(ctx context.Context, kind Kind, model slowdisk.Model, dir string) (*Group, error) {
	binary, err := cluster.Build(ctx, kind.Program)
	if err != nil {
		return nil, err
	}
	disks, err := slowdisk.New(model)
	if err != nil {
		return nil, err
	}

	g := &Group{
		Disks:        disks,
		canLosePower: model.Kind == slowdisk.Block,
		kind:         kind,
		binary:       binary,
		dir:          dir,
		client:       &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: maxIdleConns}},
	}
	if err := g.prepare(); err != nil {
		return nil, errors.Join(err, disks.Close())
	}
	return g, nil
}

func (g *Group) prepare() error {
	for i := range g.members {
		peerPort, peerErr := cluster.FreePort()
		clientPort, clientErr := cluster.FreePort()
		_, diskErr := g.Disks.Add(filepath.Join(g.dir, fmt.Sprint("disk-", i)))
		if err := errors.Join(peerErr, clientErr, diskErr); err != nil {
			return err
		}

		g.members[i] = member{
			peerURL:    fmt.Sprint("http://127.0.0.1:", peerPort),
			clientAddr: fmt.Sprint("127.0.0.1:", clientPort),
		}
	}
	return nil
}

// Form starts all members for the first time, and makes them the voters of a new group.
func (g *Group) Form(ctx context.Context) error {
	if g.kind.grows {
		found := exec.CommandContext(ctx, g.binary, append([]string{"found"}, g.args(0)...)...)
		if output, err := found.CombinedOutput(); err != nil {
			return fmt.Errorf("found the group: %w: %s", err, output)
		}
	}

	for i := range Size {
		if err := g.Start(i); err != nil {
			return err
		}
		if g.kind.grows && i > 0 {
			if err := g.PutEventually(ctx, 0, fmt.Sprint("?voter=", i+1), ""); err != nil {
				return fmt.Errorf("add member %d: %w", i, err)
			}
		}
	}
	return nil
}

// Start starts the given members of a group that has been formed.
func (g *Group) Start(members ...int) error {
	for _, i := range members {
		process, err := cluster.StartProcess(g.binary, g.args(i), nil, g.logPath(i), g.Disks.Disk(i).Prepare)
		if err != nil {
			return err
		}
		g.members[i].process = process
	}
	return nil
}

// args returns the flags of a member.
func (g *Group) args(i int) []string {
	var urls []string
	for _, m := range g.members {
		urls = append(urls, m.peerURL)
	}

	return slices.Concat(g.kind.Flags, []string{
		fmt.Sprint("--id=", i+1),
		g.kind.urlsFlag + "=" + strings.Join(urls, ","),
		"--listen=" + g.members[i].clientAddr,
		"--dir=" + filepath.Join(g.Disks.Disk(i).Dir(), "data"),
	})
}

func (g *Group) logPath(i int) string { return filepath.Join(g.dir, fmt.Sprintf("member-%d.log", i)) }

// Log returns what a member's processes have printed.
func (g *Group) Log(i int) string {
	text, _ := os.ReadFile(g.logPath(i)) // It is absent if the member never started.
	return string(text)
}

// Running reports whether a member has been started and has not exited.
func (g *Group) Running(i int) bool {
	p := g.members[i].process
	return p != nil && p.Running()
}

// Reboot cuts the power if it is still on, ends all members, and mounts what the disks had stored.
func (g *Group) Reboot(ctx context.Context) error {
	var pids []int
	for i, m := range g.members {
		if g.Running(i) {
			pids = append(pids, m.process.Pid())
		}
	}

	err := g.Disks.Reboot(ctx, pids...)
	g.kill()
	return err
}

func (g *Group) kill() {
	for i := range g.members {
		if m := &g.members[i]; m.process != nil {
			m.process.End(syscall.SIGKILL, 0)
			m.process = nil
		}
	}
	g.client.CloseIdleConnections()
}

// Close ends the members and destroys the disks.
func (g *Group) Close() error {
	if !g.canLosePower {
		g.kill()
		return g.Disks.Close()
	}

	// Members that wait for a disk without power could not be killed otherwise.
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	return errors.Join(g.Reboot(ctx), g.Disks.Close())
}

// Put writes a value through a member.
func (g *Group) Put(ctx context.Context, member int, key, value string) error {
	_, err := g.request(ctx, member, http.MethodPut, key, value)
	return err
}

// PutEventually repeats Put until it succeeds or ctx is done.
func (g *Group) PutEventually(ctx context.Context, member int, key, value string) error {
	if err := task.Retry(ctx, retryEvery, func() error { return g.Put(ctx, member, key, value) }); err != nil {
		return fmt.Errorf("write through member %d: %w", member, err)
	}
	return nil
}

// Get reads a value, or any other path, from a member.
func (g *Group) Get(ctx context.Context, member int, key string) (string, error) {
	value, err := g.request(ctx, member, http.MethodGet, key, "")
	return strings.TrimSuffix(value, "\n"), err
}

func (g *Group) request(ctx context.Context, member int, method, key, body string) (string, error) {
	url := "http://" + g.members[member].clientAddr + "/" + key
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	resp, err := g.client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	switch {
	case resp.StatusCode == http.StatusNotFound:
		return "", ErrNoKey
	case resp.StatusCode >= http.StatusMultipleChoices:
		return "", fmt.Errorf("%s %s: %s: %s", method, key, resp.Status, text)
	}
	return string(text), err
}
