package replica_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/replica"
)

// A counter is a state machine that counts the bytes of its commands.
type counter struct{ total int64 }

func (c *counter) Apply(_ uint64, command []byte) (int64, error) {
	c.total += int64(len(command))
	return c.total, nil
}

func (c *counter) Save() func(io.Writer) error {
	total := c.total
	return func(w io.Writer) error { return binary.Write(w, binary.BigEndian, total) }
}

func (c *counter) Restore(r io.Reader) error { return binary.Read(r, binary.BigEndian, &c.total) }

// This example runs a cluster of one member, on a network in memory.
func Example() {
	dir, err := os.MkdirTemp("", "counter")
	check(err)
	defer os.RemoveAll(dir)

	var network memnet.Network
	defer network.Close()
	const url = "http://10.0.0.1:2380"
	listener, dial, err := network.Attach(url)
	check(err)

	cfg := replica.Config{
		ID: 1,
		Config: raftdv.Config{
			Dir: dir,
			Network: mesh.Config{
				Peers:    map[fabric.MemberID]string{1: url},
				Listener: listener,
				Dial:     dial,
				Logger:   slog.New(slog.DiscardHandler),
			},
		},
	}
	check(replica.Create(cfg)) // A real program does this only when it is told to begin a cluster.

	state := new(counter)
	r, err := replica.Open(cfg, state)
	check(err)
	defer r.Close()

	ctx := context.Background()
	total, err := r.Propose(ctx, []byte("hello"))
	check(err)
	fmt.Println("Propose returned", total)
	check(r.Read(ctx, func() { fmt.Println("the state is", state.total) }))

	// Output:
	// Propose returned 5
	// the state is 5
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
