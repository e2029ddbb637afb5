package engine

import (
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Report adds a finding of the caller to Output.Findings, unless the same finding was emitted
// recently.
func (e *Engine) Report(now endpoint.Instant, f audit.Finding) {
	e.begin(now)
	e.report(f, "%s", f.Text)
}
