package simulate

import (
	"testing"

	source "github.com/raftdv/dv/internal/dev/plant"
)

// An orderEdit is a bug that is planted in the code of ordered delivery.
type orderEdit struct {
	name  string
	check string // the checker that must report it
	edit  source.Edit
}

var orderEdits = []orderEdit{
	{
		name:  "a receiver promises a turn away but may still send in it",
		check: checkOrder, // The other members refuse a frame that breaks a promise.
		edit: source.Edit{
			File: "../../internal/order/viewchange/barrier.go",
			Old:  "s = endOfTurn(s)",
			New:  "c.promise = MaxTimestamp(c.promise, endOfTurn(s))",
		},
	},
	{
		name:  "the trace counts positions across views",
		check: checkO6,
		edit: source.Edit{
			File: "../../internal/core/orderlog/trace.go",
			Old:  "t.position = 0",
			New:  "",
		},
	},
	{
		name:  "the digest leaves out the body",
		check: checkO7,
		edit: source.Edit{
			File: "../../internal/core/orderlog/log.go",
			Old:  "l.scratch = append(l.scratch, content...)",
			New:  "",
		},
	},
	{
		name:  "small appends count as catch-up",
		check: checkO8,
		edit: source.Edit{
			File: "../../internal/core/engine/order_send.go",
			Old:  "case size >= largeAppend && committed:",
			New:  "case committed:",
		},
	},
	{
		name:  "a sender takes every turn for granted",
		check: checkO9,
		edit: source.Edit{
			File: "../../internal/core/engine/order_send.go",
			Old:  "return !o.endpoint.ViewChange().Safe().Before(o.turn)",
			New:  "return true",
		},
	},
}

// The search for the bugs is a long test. This test notices at once when the code has changed so that
// a bug can no longer be planted.
func TestPlantedEditsMatchSource(t *testing.T) {
	for _, bug := range orderEdits {
		source.Overlay(t, bug.edit)
	}
}
