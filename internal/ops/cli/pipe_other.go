//go:build !unix

package cli

import (
	"context"
	"sync/atomic"
)

// cancelOnBrokenPipe does nothing on systems without SIGPIPE.
func cancelOnBrokenPipe(ctx context.Context) (context.Context, *atomic.Bool) {
	return ctx, new(atomic.Bool)
}
