package netns

import (
	"context"
	"fmt"
	"net"
	"os"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// probeWait is how long a probe may take across the bridge. It needs microseconds.
	probeWait = 5 * time.Millisecond
	// cutTimeout bounds the wait for links to be as they were asked to be.
	cutTimeout = 10 * time.Second
)

// Inside opens something in a network namespace, where it stays.
func Inside[T any](namespace string, open func() (T, error)) (t T, err error) {
	ns, err := os.Open(namespace)
	if err != nil {
		return t, err
	}
	defer ns.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // the thread ends with the goroutine
		if err = unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err == nil {
			t, err = open()
		}
	}()
	<-done
	return t, err
}

// Cut is Only, and returns when datagrams were seen to be lost on these links, and to pass on all others.
func (n *Network) Cut(ctx context.Context, cut []Link) error {
	if err := n.Only(cut); err != nil {
		return err
	}
	return n.await(ctx, cut)
}

func (n *Network) await(ctx context.Context, cut []Link) error {
	ctx, cancel := context.WithTimeout(ctx, cutTimeout)
	defer cancel()
	for {
		lost, err := n.probe()
		if err != nil {
			return fmt.Errorf("probe the links: %w", err)
		}
		if includes(lost, cut) && includes(cut, lost) {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("datagrams are lost on the links %v, and not on %v: %w", lost, cut, context.Cause(ctx))
		}
	}
}

func includes(all, some []Link) bool {
	return !slices.ContainsFunc(some, func(k Link) bool { return !slices.Contains(all, k) })
}

// probe sends a datagram over each link, and returns those on which it was lost.
func (n *Network) probe() (lost []Link, err error) {
	conns := make([]*net.UDPConn, n.Size())
	for i := range conns {
		conns[i], err = Inside(n.Path(i), func() (*net.UDPConn, error) { return net.ListenUDP("udp4", &net.UDPAddr{IP: net.ParseIP(Host(i))}) })
		if err != nil {
			return nil, err
		}
		defer conns[i].Close()
	}
	for from, c := range conns {
		for _, to := range conns {
			if _, err := c.WriteTo([]byte{byte(from)}, to.LocalAddr()); err != nil {
				return nil, err
			}
		}
	}
	time.Sleep(probeWait)
	for to, c := range conns {
		came, err := drain(c)
		if err != nil {
			return nil, err
		}
		for from := range conns {
			if from != to && !slices.Contains(came, byte(from)) {
				lost = append(lost, Link{from, to})
			}
		}
	}
	return lost, nil
}

// drain takes the datagrams that have arrived, a byte of each.
func drain(c *net.UDPConn) (came []byte, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return nil, err
	}
	err = raw.Control(func(fd uintptr) {
		for b := []byte{0}; ; came = append(came, b[0]) {
			if _, err := unix.Read(int(fd), b); err != nil { // it does not block
				return
			}
		}
	})
	return came, err
}
