package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
)

const (
	// attemptTimeout is how long a client waits for one member before it tries the next.
	attemptTimeout = 5 * time.Second
	// statusTimeout replaces it for the command layout, which must also be quick if shards have stopped.
	statusTimeout = 2 * time.Second
)

// A client uses the store. It is safe for concurrent use.
type client struct {
	peers    map[fabric.MemberID]string
	http     *http.Client
	servedBy sync.Map // from a path to the ID of the member that has served it last
}

func newClient(peers map[fabric.MemberID]string, dial dialFunc) *client {
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, addr) },
	}
	return &client{peers: peers, http: &http.Client{Transport: transport}}
}

func (c *client) plan(ctx context.Context) (plan, error) {
	var p plan
	err := c.callAny(ctx, "/plan", nil, &p)
	return p, err
}

// printLayout prints the members that have the plan, and the status of each shard.
func (c *client) printLayout(ctx context.Context, out io.Writer) error {
	p, err := c.plan(ctx)
	if err != nil {
		return err
	}

	fmt.Fprintf(out, "  members: %v\n", p.Answered)
	for shard, a := range p.Shards {
		fmt.Fprintf(out, "  shard %d: %s\n", shard, c.status(ctx, shard, a))
	}
	return nil
}

// status describes a shard. It asks the replicas, because the plan does not know whether they still have the state.
func (c *client) status(ctx context.Context, shard int, a assignment) string {
	if !a.isSettled() {
		return a.String()
	}

	for _, id := range a.Want {
		var replies map[fabric.MemberID]reply
		attempt, cancel := context.WithTimeout(ctx, statusTimeout)
		err := c.call(attempt, id, shardPath(shard, "query"), question{}, &replies)
		cancel()
		if err != nil {
			continue
		}

		if missing := a.Want.without(membersOf(replies)...); len(missing) > 0 {
			return fmt.Sprintf("%v, waiting for %v", a, missing)
		}
		return fmt.Sprintf("%v, complete", a)
	}
	return fmt.Sprintf("%v, waiting for an answer", a)
}

// put sets a key. If it has to retry, the write can take effect more than once.
func (c *client) put(ctx context.Context, key, value string) error {
	return c.callAny(ctx, shardPath(shardOf(key), "write"), write{Key: key, Value: value}, nil)
}

func (c *client) get(ctx context.Context, key string) (string, error) {
	replies, err := c.query(ctx, shardOf(key), question{Keys: []string{key}})
	if err != nil {
		return "", err
	}

	for _, r := range replies {
		if value, ok := r.Values[key]; ok {
			return value, nil
		}
	}
	return "", fmt.Errorf("the key %q does not exist", key)
}

func (c *client) query(ctx context.Context, shard int, q question) (map[fabric.MemberID]reply, error) {
	var replies map[fabric.MemberID]reply
	err := c.callAny(ctx, shardPath(shard, "query"), q, &replies)
	return replies, err
}

// printCount asks all shards for the number of their keys. Each shard answers at a moment of its own.
func (c *client) printCount(ctx context.Context, out io.Writer) error {
	total := 0
	for shard := range numShards {
		replies, err := c.query(ctx, shard, question{Count: true})
		if err != nil {
			return err
		}

		sum := 0
		for _, r := range replies {
			sum += r.Count
		}
		fmt.Fprintf(out, "  shard %d: %d, counted by %v\n", shard, sum, membersOf(replies))
		total += sum
	}

	fmt.Fprintf(out, "  total:   %d\n", total)
	return nil
}

func (c *client) recoverShard(ctx context.Context, shard int, survivor fabric.MemberID) error {
	return c.call(ctx, survivor, shardPath(shard, "recover"), nil, nil)
}

// appliedIndex asks one member how far its replica has got. That needs no majority of the shard.
func (c *client) appliedIndex(ctx context.Context, shard int, a assignment, id fabric.MemberID) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()

	var index uint64
	err := c.call(ctx, id, shardPath(shard, "index"), a, &index)
	return index, err
}

// callAny tries the members in turn, until one serves the request or ctx is done.
func (c *client) callAny(ctx context.Context, path string, request, response any) error {
	ids := membersOf(c.peers)
	if last, ok := c.servedBy.Load(path); ok {
		i := slices.Index(ids, last.(fabric.MemberID))
		ids = slices.Concat(ids[i:], ids[:i])
	}

	return retry(ctx, func() error {
		var failures []error
		for _, id := range ids {
			attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
			err := c.call(attempt, id, path, request, response)
			cancel()
			if err == nil {
				c.servedBy.Store(path, id)
				return nil
			}
			failures = append(failures, fmt.Errorf("member %v: %w", id, err))
		}
		return errors.Join(failures...)
	})
}

// call sends a request to one member, and decodes the result into response unless that is nil.
func (c *client) call(ctx context.Context, id fabric.MemberID, path string, request, response any) error {
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, c.peers[id]+path, bytes.NewReader(encode(request)))
	if err != nil {
		return err
	}
	result, err := c.http.Do(post)
	if err != nil {
		return err
	}
	defer result.Body.Close()

	body, err := io.ReadAll(result.Body)
	switch {
	case err != nil:
		return err
	case result.StatusCode != http.StatusOK:
		return errors.New(string(bytes.TrimSpace(body)))
	case response == nil:
		return nil
	}
	return json.Unmarshal(body, response)
}

// retry calls try until it succeeds or ctx is done.
func retry(ctx context.Context, try func() error) error {
	for {
		err := try()
		if err == nil {
			return nil
		}
		if !sleep(ctx, pollInterval) {
			return errors.Join(ctx.Err(), err)
		}
	}
}
