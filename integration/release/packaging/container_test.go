//go:build e2e

package packaging

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/raftdv/status"
)

// lifetime is the number of seconds after which podman kills a container that the test did not
// stop.
const lifetime = "900"

// A Container is a running container on a host.
type Container struct {
	ProcessSpec
	Host *Host
	// Status holds the arguments that raftdv status needs to reach the member.
	Status []string
	engine *Engine
	id     string
}

// Run starts image on a host as s specifies. It passes args to podman run.
func (e *Engine) Run(ctx context.Context, image string, h *Host, s ProcessSpec, args ...string) (*Container, error) {
	all := []string{"run", "--detach", "--pull", "never", "--timeout", lifetime, "--network", "ns:" + h.NetPath()}
	for _, v := range s.Env {
		all = append(all, "--env", v.Name+"="+v.Value)
	}
	all = append(append(append(all, args...), image), s.Command...)
	id, err := e.podman(ctx, all...)
	if err != nil {
		return nil, err
	}
	return &Container{ProcessSpec: s, Host: h, engine: e, id: id}, nil
}

// Exec runs a command in the container and returns its output.
func (c *Container) Exec(ctx context.Context, args ...string) (string, error) {
	return c.engine.podman(ctx, append([]string{"exec", c.id}, args...)...)
}

// Logs returns the end of the container's log, for use in error messages.
func (c *Container) Logs(ctx context.Context) string {
	out, err := c.engine.podmanCommand(ctx, "logs", c.id).CombinedOutput()
	if err != nil {
		return err.Error()
	}
	return tail(string(out))
}

// State returns the member's state, as reported by raftdv status inside the container.
func (c *Container) State(ctx context.Context) (status.Member, error) {
	args := append([]string{"exec", c.id, "raftdv", "status", "--json"}, c.Status...)
	text, err := c.engine.podmanCommand(ctx, args...).Output()

	// The command also prints the state if the cluster is degraded or unavailable.
	const exitDegraded, exitUnavailable = 3, 4
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		if code := exit.ExitCode(); code != exitDegraded && code != exitUnavailable {
			return status.Member{}, fmt.Errorf("%s: raftdv status: %w: %s", c.Name, err, exit.Stderr)
		}
	} else if err != nil {
		return status.Member{}, err
	}

	var all []struct {
		Members []status.Member `json:"members"`
	}
	if err := json.Unmarshal(text, &all); err != nil {
		return status.Member{}, err
	}
	if len(all) != 1 || len(all[0].Members) != 1 {
		return status.Member{}, fmt.Errorf("%s: want the status of exactly one member, got %s", c.Name, text)
	}
	return all[0].Members[0], nil
}

// Stop sends SIGTERM to the container, kills it after grace seconds, and returns its exit code.
func (c *Container) Stop(ctx context.Context, grace int) (code int, err error) {
	if _, err := c.engine.podman(ctx, "stop", "--time", strconv.Itoa(grace), c.id); err != nil {
		return 0, err
	}
	return c.Wait(ctx)
}

// Wait waits for the container to exit and returns its exit code.
func (c *Container) Wait(ctx context.Context) (code int, err error) {
	text, err := c.engine.podman(ctx, "wait", c.id)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(text)
}

// Clear removes all containers, even running ones, and all images.
func (e *Engine) Clear(ctx context.Context) error {
	_, err := e.podman(ctx, "rm", "--all", "--force", "--time", "0")
	_, err2 := e.podman(ctx, "rmi", "--all", "--force")
	return errors.Join(err, err2)
}

// Dial connects from this process to an address in the host's network.
func (h *Host) Dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	ns, err := os.Open(h.NetPath())
	if err != nil {
		return nil, err
	}
	defer ns.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked, so that the thread exits with the goroutine
		if err = unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err == nil {
			conn, err = new(net.Dialer).DialContext(ctx, network, addr)
		}
	}()
	<-done
	return conn, err
}

// Firewall replaces the host's nftables ruleset.
func (h *Host) Firewall(ctx context.Context, ruleset string) error {
	cmd := h.Command(ctx, "nft", "-f", "-")
	cmd.Stdin = strings.NewReader("flush ruleset\n" + ruleset)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("nft: %w: %s", err, out)
	}
	return nil
}
