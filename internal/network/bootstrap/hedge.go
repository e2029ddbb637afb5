package bootstrap

import (
	"context"
	"net"
	"time"
)

const (
	// hedgeInterval is how long a connection attempt may be pending before another one starts in
	// parallel. TCP retransmits a lost SYN only after a second and then backs off, so a single
	// attempt would be slow to notice that a link has recovered.
	hedgeInterval = 250 * time.Millisecond
	// hedgeTimeout limits every attempt except the first, so that about eight attempts are pending
	// at most.
	hedgeTimeout = 8 * hedgeInterval
)

// requestKey is the key under which a request's context stores itself. http.Transport dials with a
// context that keeps the request's values but is not canceled with the request.
type requestKey struct{}

// requestOf returns the context of the request on whose behalf the dial with ctx runs.
func requestOf(ctx context.Context) context.Context {
	if own, ok := ctx.Value(requestKey{}).(context.Context); ok {
		return own
	}
	return ctx
}

// unhedgedKey is the key of a context value that restricts a dial to one attempt. etcd's TLS listener logs a
// warning for each surplus connection that is closed unused.
type unhedgedKey struct{}

type dialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

// hedgedDial wraps dial so that a new attempt starts every hedgeInterval. The result is the first
// connection or the first error, such as a refused connection, of any attempt. Connections that are
// established later are closed.
func hedgedDial(dial dialFunc) dialFunc {
	type result struct {
		conn net.Conn
		err  error
	}

	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(requestOf(ctx), cancel)()

		results := make(chan result)
		attempt := func(own context.Context) {
			conn, err := dial(own, network, addr)
			if err != nil && own.Err() != nil {
				return // this attempt was canceled
			}

			select {
			case results <- result{conn: conn, err: err}:
			case <-ctx.Done():
				if err == nil {
					conn.Close()
				}
			}
		}

		again := time.NewTicker(hedgeInterval)
		defer again.Stop()
		if ctx.Value(unhedgedKey{}) != nil {
			again.Stop()
		}

		// The first attempt has no timeout of its own, so that a very slow link still connects.
		go attempt(ctx)
		for {
			select {
			case r := <-results:
				return r.conn, r.err
			case <-ctx.Done():
				return nil, context.Cause(ctx)
			case <-again.C:
				own, end := context.WithCancel(ctx)
				// Cancel the context instead of giving it a deadline. With a deadline, the dial
				// could fail before own.Err is set, and the timeout would look like a real error.
				time.AfterFunc(hedgeTimeout, end)
				go attempt(own)
			}
		}
	}
}
