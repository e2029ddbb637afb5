package chans

import (
	"context"
	"testing"
)

func TestSignalsAreMergedUntilOneIsReceived(t *testing.T) {
	c := make(chan struct{}, 1)
	Signal(c)
	Signal(c)
	if len(c) != 1 {
		t.Errorf("%d signals are waiting, want 1", len(c))
	}
}

func TestOnlyClosedChannelIsClosed(t *testing.T) {
	c := make(chan struct{})
	if IsClosed(c) || IsClosed(nil) {
		t.Error("an open or nil channel counts as closed")
	}

	close(c)
	if !IsClosed(c) {
		t.Error("a closed channel counts as open")
	}
}

func TestAwaitReportsWhetherItHasReceived(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	c := make(chan int, 1)
	c <- 1
	if !Await(ctx, c) {
		t.Error("Await returned false although a value was waiting")
	}

	cancel()
	if Await(ctx, c) {
		t.Error("Await returned true although the channel was empty")
	}
}

func TestAwaitUnlessGivesUpOnlyOnceStopped(t *testing.T) {
	stop := make(chan struct{})
	c := make(chan int, 1)
	c <- 1
	if !AwaitUnless(stop, c) {
		t.Error("AwaitUnless returned false although a value was waiting")
	}

	close(stop)
	if AwaitUnless(stop, c) {
		t.Error("AwaitUnless returned true although the channel was empty")
	}
}

func TestOfferSucceedsOnlyWhileChannelHasRoom(t *testing.T) {
	c := make(chan int, 1)
	if !Offer(c, 1) {
		t.Error("Offer returned false although the channel was empty")
	}
	if Offer(c, 2) {
		t.Error("Offer returned true although the channel was full")
	}

	Drain(c)
	Drain(c) // This call finds the channel empty, and must not block.
	if !Offer(c, 3) {
		t.Error("Offer returned false although the channel was drained")
	}
}

func TestBroadcastWakesOnlyEarlierWaiters(t *testing.T) {
	var b Broadcast
	b.Wake() // Nobody waits, so this call has no effect.

	first := b.Next()
	second := b.Next()
	if IsClosed(first) {
		t.Error("a waiter was woken before Wake")
	}

	b.Wake()
	if !IsClosed(first) || !IsClosed(second) {
		t.Error("Wake has missed a waiter")
	}
	if IsClosed(b.Next()) {
		t.Error("a waiter was woken by an earlier Wake")
	}
}
