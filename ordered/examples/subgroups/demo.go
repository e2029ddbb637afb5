package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"
)

const (
	demoMembers = 9
	// maxKillDelay bounds the random time for which the demo writes before it kills a member.
	maxKillDelay = time.Second
	// demoTimeout only ends a demo that hangs. It is far longer than a busy machine needs.
	demoTimeout = 5 * time.Minute
)

// runDemo starts a store, kills one of its processes during writes, and checks the outcome.
func runDemo(ctx context.Context, out io.Writer) (err error) {
	ctx, cancel := context.WithTimeout(ctx, demoTimeout)
	defer cancel()

	cluster, err := startCluster(ctx, demoMembers)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.close()) }()
	fmt.Fprintf(out, "Started %d processes for %d shards with %d replicas each.\n", demoMembers, numShards, numReplicas)

	c := newClient(cluster.peers, dialTCP)
	before, err := awaitLayout(ctx, c, membersOf(cluster.processes))
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "The layout is:\n%v\n", before)

	load := startWorkload(ctx, c, 0)
	defer load.stop()
	if err := load.awaitProgress(ctx); err != nil {
		return err
	}

	sleep(ctx, rand.N(maxKillDelay))
	victim := before.Shards[rand.N(numShards)].Want[rand.N(numReplicas)]
	cluster.kill(victim)
	killed := time.Now()
	fmt.Fprintf(out, "Killed member %v with SIGKILL after %d writes. The writes continue.\n", victim, load.total())

	after, err := awaitLayout(ctx, c, membersOf(cluster.processes))
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "After %.1f s, every shard has its replicas again:\n%v\n", time.Since(killed).Seconds(), after)

	if err := load.awaitProgress(ctx); err != nil {
		return err
	}
	load.stop()

	fmt.Fprintln(out, "A query counts the keys of all shards:")
	if err := c.printCount(ctx, out); err != nil {
		return err
	}

	if err := load.verify(ctx); err != nil {
		return err
	}
	fmt.Fprintf(out, "Each of the %d acknowledged writes is on all %d replicas of its shard.\n", load.total(), numReplicas)
	return nil
}
