//go:build e2e && linux

package ordered_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/rpc"
	"os"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/ordered"
)

const (
	// memberVariable holds a memberSpec in JSON, and turns the test binary into that member.
	memberVariable = "ORDERED_TEST_MEMBER"
	callTimeout    = 15 * time.Second
	// processHistory is so small that members often take and transfer snapshots.
	processHistory = 16 << 10
)

func TestMain(m *testing.M) {
	if spec := os.Getenv(memberVariable); spec != "" {
		fmt.Fprintln(os.Stderr, runMember(spec))
		os.Exit(1)
	}
	m.Run()
}

type memberSpec struct {
	ID    fabric.MemberID
	Dir   string
	Peers map[fabric.MemberID]string
}

// A Ledger is a durable list of messages. Its exported methods are called through net/rpc.
type Ledger struct {
	group *ordered.Group

	mu       sync.Mutex
	messages []string
}

func (l *Ledger) config(spec memberSpec) ordered.Config {
	return ordered.Config{
		ID:         spec.ID,
		Dir:        spec.Dir,
		Durable:    true,
		MaxHistory: processHistory,
		Network:    mesh.Config{Peers: spec.Peers},
		Snapshot: func() func(io.Writer) error {
			messages := l.list()
			return func(w io.Writer) error { return json.NewEncoder(w).Encode(messages) }
		},
		Restore: func(r io.Reader) error {
			l.mu.Lock()
			defer l.mu.Unlock()
			return json.NewDecoder(r).Decode(&l.messages)
		},
	}
}

func (l *Ledger) list() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.messages)
}

func (l *Ledger) receive() error {
	for {
		e, err := l.group.Receive(context.Background())
		if err != nil {
			return err
		}
		if e.Kind == ordered.KindMessage {
			l.mu.Lock()
			l.messages = append(l.messages, string(e.Body))
			l.mu.Unlock()
		}
	}
}

// Append returns nil when the group has acknowledged a message.
func (l *Ledger) Append(message string, _ *struct{}) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()

	ticket, err := l.group.Send(ctx, fabric.ClassAgreed, []byte(message))
	if err != nil {
		return err
	}
	return ticket.Wait(ctx)
}

// A Change adds a voter, or removes it if URL is empty.
type Change struct {
	ID  fabric.MemberID
	URL string
}

func (l *Ledger) Change(c Change, _ *struct{}) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()

	if c.URL == "" {
		return l.group.RemoveVoter(ctx, c.ID)
	}
	return l.group.AddVoter(ctx, c.ID, c.URL)
}

type Status struct {
	View     ordered.View
	Messages []string
}

func (l *Ledger) Status(_ struct{}, s *Status) error {
	*s = Status{View: l.group.State().View, Messages: l.list()}
	return nil
}

type pipes struct {
	io.Reader
	io.WriteCloser
}

// runMember serves a Ledger on the standard input and output, until it fails or the test's process ends.
func runMember(encodedSpec string) (err error) {
	var spec memberSpec
	if err := json.Unmarshal([]byte(encodedSpec), &spec); err != nil {
		return err
	}

	l := &Ledger{}
	cfg := l.config(spec)
	cfg.Network.Logger = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("self", spec.ID)
	l.group, err = ordered.Open(cfg)
	if err != nil {
		return err
	}
	if err := rpc.Register(l); err != nil {
		return err
	}

	ended := make(chan error)
	go func() {
		rpc.ServeConn(pipes{Reader: os.Stdin, WriteCloser: os.Stdout})
		ended <- io.EOF
	}()
	go func() {
		if err := l.receive(); !errors.Is(err, ordered.ErrRemoved) {
			ended <- err
		}
	}()
	return <-ended
}

// A memberProcess is one run of a member.
type memberProcess struct {
	*rpc.Client
	cmd *exec.Cmd
}

func startProcess(t *testing.T, spec memberSpec) *memberProcess {
	t.Helper()
	encoded, err := json.Marshal(spec)
	noError(t, err)

	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), memberVariable+"="+string(encoded), "GORACE=halt_on_error=1")
	cmd.Stderr = t.Output()
	in, err := cmd.StdinPipe()
	noError(t, err)
	out, err := cmd.StdoutPipe()
	noError(t, err)

	noError(t, cmd.Start())
	return &memberProcess{Client: rpc.NewClient(pipes{Reader: out, WriteCloser: in}), cmd: cmd}
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
