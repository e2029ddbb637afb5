package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unicode/utf8"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/ordered"
)

var errUsage = errors.New(`use one of these commands:
  demo                                   start nine members, kill one, and check the data
  found   --peers=LIST --id=N --dir=DIR  create a store; run it once, for one member
  serve   --peers=LIST --id=N --dir=DIR  run a member
  layout  --peers=LIST                   print the members of each shard, and whether it is complete
  put     --peers=LIST KEY VALUE         write a key
  get     --peers=LIST KEY               read a key
  count   --peers=LIST                   count the keys of all shards
  recover --peers=LIST --id=N SHARD      continue a shard from member N's copy, which can lose writes
LIST holds the host:port of the members 1, 2, and so on, separated by commas`)

// commandTimeout bounds a command that acts as a client.
const commandTimeout = 2 * time.Minute

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()

	err := run(ctx, os.Args[1:], os.Stdout)
	if err == nil || errors.Is(err, flag.ErrHelp) {
		return
	}
	fmt.Fprintln(os.Stderr, "subgroups:", err)
	os.Exit(1)
}

func run(ctx context.Context, args []string, out io.Writer) error {
	if len(args) == 0 || (len(args) == 1 && args[0] == "demo") {
		return runDemo(ctx, out)
	}
	command := args[0]

	flags := flag.NewFlagSet(command, flag.ContinueOnError)
	list := flags.String("peers", "", "comma-separated host:port of the members 1, 2, and so on")
	id := flags.Uint64("id", 0, "ID of a member: its position in --peers, starting at 1")
	dir := flags.String("dir", "", "state directory of the member; must not be shared")
	if err := flags.Parse(args[1:]); err != nil {
		return err
	}
	if *list == "" {
		return errUsage
	}
	peers, err := parsePeers(*list)
	if err != nil {
		return err
	}

	if *id > uint64(len(peers)) {
		return fmt.Errorf("--id is %d: want 1 to %d, a position in --peers", *id, len(peers))
	}
	for _, arg := range flags.Args() {
		if !utf8.ValidString(arg) {
			return fmt.Errorf("the argument %q is not UTF-8: encode binary data as text", arg)
		}
	}

	h := host{id: fabric.MemberID(*id), dir: *dir, peers: peers, log: newLogger(slog.LevelWarn)}
	namesMember := peers[h.id] != "" && h.dir != "" && flags.NArg() == 0
	switch {
	case command == "found" && namesMember:
		return h.found()
	case command == childCommand && namesMember:
		return serveChild(ctx, h)
	case command == "serve" && namesMember:
		l, err := net.Listen("tcp", strings.TrimPrefix(peers[h.id], "http://"))
		if err != nil {
			return err
		}
		return serve(ctx, h, l)
	}
	return runClient(ctx, h, command, flags.Args(), out)
}

// runClient runs a command that uses the running members.
func runClient(ctx context.Context, h host, command string, args []string, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()

	c := newClient(h.peers, dialTCP)
	switch {
	case command == "layout" && len(args) == 0:
		return c.printLayout(ctx, out)
	case command == "put" && len(args) == 2:
		return c.put(ctx, args[0], args[1])
	case command == "get" && len(args) == 1:
		value, err := c.get(ctx, args[0])
		if err == nil {
			fmt.Fprintln(out, value)
		}
		return err
	case command == "count" && len(args) == 0:
		return c.printCount(ctx, out)
	case command == "recover" && len(args) == 1 && h.peers[h.id] != "":
		shard, err := strconv.Atoi(args[0])
		if err != nil || shard < 0 || shard >= numShards {
			return fmt.Errorf("the shard is %q: want 0 to %d", args[0], numShards-1)
		}
		return c.recoverShard(ctx, shard, h.id)
	}
	return errUsage
}

// serve runs a member until it fails or ctx is done.
func serve(ctx context.Context, h host, l net.Listener) error {
	m, err := startMember(h, l, dialTCP)
	if err != nil {
		return err
	}
	defer m.stop()

	select {
	case <-ctx.Done():
		return nil
	case <-m.top.done:
		return m.top.err
	}
}

// parsePeers returns the URLs of the members in a value of --peers.
func parsePeers(list string) (map[fabric.MemberID]string, error) {
	peers := map[fabric.MemberID]string{}
	for i, addr := range strings.Split(list, ",") {
		if _, _, err := net.SplitHostPort(addr); err != nil {
			return nil, fmt.Errorf("--peers lists %q: want host:port", addr)
		}
		peers[fabric.MemberID(i+1)] = "http://" + addr
	}

	if len(peers) < numReplicas || len(peers) > ordered.MaxMembers {
		return nil, fmt.Errorf("--peers lists %d members: want %d to %d", len(peers), numReplicas, ordered.MaxMembers)
	}
	return peers, nil
}

func newLogger(level slog.Level) *slog.Logger {
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level}))
}

func dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	var dialer net.Dialer
	return dialer.DialContext(ctx, "tcp", addr)
}
