package manygroups

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"

	"github.com/raftdv/dv/integration/measure"
)

// hosts is the number of host processes.
const hosts = 3

// maxAdded limits the groups that are added at once, so that their elections do not overload the
// baseline.
const maxAdded = 1000

// A process is a running host.
type process struct {
	cmd    *exec.Cmd
	enc    *json.Encoder
	dec    *json.Decoder
	stderr bytes.Buffer
}

// A cluster holds the processes that take part in the next step.
type cluster []*process

// withCluster starts the hosts of a system, calls f, and kills the hosts. Each host has room for the
// given number of groups.
func (c *Config) withCluster(ctx context.Context, system string, groups int, f func(cluster) error) error {
	dir, err := os.MkdirTemp(c.Dir, "raftdv-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var all cluster
	defer func() {
		for _, p := range all {
			p.kill()
		}
	}()
	peers := map[uint64]string{}
	for id := range uint64(hosts) {
		p, url, err := startProcess(ctx, c.Command)
		if err != nil {
			return fmt.Errorf("start a host process: %w", err)
		}
		all, peers[id+1] = append(all, p), url
	}
	_, err = all.each(func(i int) any {
		return setup{ID: uint64(i + 1), System: system, Peers: peers, Dir: filepath.Join(dir, strconv.Itoa(i+1)), Groups: groups}
	})
	if err != nil {
		return err
	}
	return f(all)
}

func startProcess(ctx context.Context, command []string) (_ *process, url string, _ error) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil, "", err
	}
	defer l.Close()
	f, err := l.File()
	if err != nil {
		return nil, "", err
	}
	defer f.Close()
	p := &process{cmd: exec.CommandContext(ctx, command[0], command[1:]...)}
	p.cmd.ExtraFiles, p.cmd.Stderr = []*os.File{f}, &p.stderr
	in, inErr := p.cmd.StdinPipe()
	out, outErr := p.cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return nil, "", err
	}
	p.enc, p.dec = json.NewEncoder(in), json.NewDecoder(out)
	return p, "http://" + l.Addr().String(), p.cmd.Start()
}

// kill ends the process and waits for it. The errors say only that it was killed or had exited.
func (p *process) kill() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

// each sends a message to every host, and then waits for their answers. A host exits if its step
// exceeds stepTimeout.
func (c cluster) each(message func(i int) any) (answers, error) {
	failed := func(p *process, err error) error {
		p.kill()
		return fmt.Errorf("a host process failed: %w: %s", err, bytes.TrimSpace(p.stderr.Bytes()))
	}
	for i, p := range c {
		if err := p.enc.Encode(message(i)); err != nil {
			return nil, failed(p, err)
		}
	}
	all := make(answers, len(c))
	for i, p := range c {
		if err := p.dec.Decode(&all[i]); err != nil {
			return nil, failed(p, err)
		}
	}
	return all, nil
}

// do executes the same step on every host.
func (c cluster) do(s step) (answers, error) { return c.each(func(int) any { return s }) }

// commit commits one entry in each group in [from, to). The hosts share the groups.
func (c cluster) commit(from, to int) error {
	_, err := c.each(func(i int) any { return step{Op: opCommit, From: from + i, To: to, Stride: len(c)} })
	return err
}

// add adds the groups in [from, to), and commits one entry in each.
func (c cluster) add(from, to int) error {
	for ; from < to; from += maxAdded {
		end := min(from+maxAdded, to)
		if _, err := c.do(step{Op: opAdd, From: from, To: end}); err != nil {
			return err
		}
		if err := c.commit(from, end); err != nil {
			return err
		}
	}
	return nil
}

// answers holds one answer for each host.
type answers []measure.Numbers

func (a answers) of(name string) (v measure.Values) {
	for _, n := range a {
		v = append(v, n[name])
	}
	return v
}
