package chans

import "context"

// Signal sends on c, which has a capacity of one, unless a signal is already waiting. It never blocks.
func Signal(c chan<- struct{}) { Offer(c, struct{}{}) }

// Offer sends v on c and returns true, or returns false if the send would block.
func Offer[T any](c chan<- T, v T) bool {
	select {
	case c <- v:
		return true
	default:
		return false
	}
}

// Drain discards the value that is waiting in c, if there is one. It never blocks.
func Drain[T any](c <-chan T) {
	select {
	case <-c:
	default:
	}
}

// IsClosed reports whether c is closed. A nil channel is not. Nothing must ever be sent on c.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Await receives once from c and returns true, or returns false if ctx is done first. If both are
// ready, either result is possible.
func Await[T any](ctx context.Context, c <-chan T) bool {
	select {
	case <-c:
		return true
	case <-ctx.Done():
		return false
	}
}

// AwaitUnless is like Await, but gives up when stop is closed.
func AwaitUnless[T any](stop <-chan struct{}, c <-chan T) bool {
	select {
	case <-c:
		return true
	case <-stop:
		return false
	}
}

// A Broadcast wakes all goroutines that wait for a change. Unlike a sync.Cond, it can be used in a select
// statement. The zero value is ready for use. The caller must guard it with the lock of the state that changes.
type Broadcast struct {
	c chan struct{} // nil if nobody waits
}

// Next returns a channel that the next call of Wake closes.
func (b *Broadcast) Next() <-chan struct{} {
	if b.c == nil {
		b.c = make(chan struct{})
	}
	return b.c
}

// Wake closes the channels that Next has returned.
func (b *Broadcast) Wake() {
	if b.c != nil {
		close(b.c)
		b.c = nil
	}
}
