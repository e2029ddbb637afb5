package survey

import "context"

// Ask asks every member once, and writes nothing but a login. Unlike Observe, it waits as long as Inspect does.
func (c *Collector) Ask(ctx context.Context) *Assessment { return Assess(c.collect(ctx, c.inspecting)) }
