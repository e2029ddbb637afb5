package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/raftdv/status"
)

// orderText returns lines that describe the member's mode of delivery, its view, and all exceptions
// from the order.
func orderText(o *status.Order, now time.Time) []string {
	if o == nil {
		return nil
	}

	lines := []string{deliveryText(o)}
	if o.Error != "" {
		lines = append(lines, "views: "+o.Error)
	}
	if len(o.Outside) > 0 {
		lines = append(lines, fmt.Sprintf(
			"voters not in the view: %s; messages to them travel outside the order", joinIDs(o.Outside)))
	}
	return slices.Concat(lines, sentText(o), bypassText(o, now), digestText(o, now))
}

func deliveryText(o *status.Order) string {
	text := "delivery " + o.Delivery
	members := joinIDs(o.Members)
	switch {
	case o.Delivery == transport.DeliveryDirect.String():
	// Direct delivery has no views.
	case o.NoViewReason != "":
		text += "; no view: " + o.NoViewReason
	case o.SuspendedReason != "" && !o.Member:
	// The reason follows below.
	case o.Changing:
		text += fmt.Sprintf("; view %d is changing", o.View)
	case !o.Member && o.View == 0:
		text += "; waiting for the first view"
	case !o.Member:
		text += fmt.Sprintf("; not a member of view %d (%s): waiting to join the next view", o.View, members)
	default:
		text += fmt.Sprintf("; view %d with members %s, %s delivered in order",
			o.View, members, countOf(o.DeliveredInView, "frame"))
	}

	if o.SuspendedReason != "" {
		text += "; ordered delivery is inactive: " + o.SuspendedReason
	}
	return text
}

// sentText returns a line if the member has sent messages of the ordered kinds.
func sentText(o *status.Order) []string {
	var outside uint64
	var reasons []string
	for _, reason := range slices.Sorted(maps.Keys(o.NotSent)) {
		if n := o.NotSent[reason]; n > 0 {
			outside += n
			reasons = append(reasons, fmt.Sprintf("%s: %d", reason, n))
		}
	}
	if o.Sent+outside == 0 {
		return nil
	}

	text := fmt.Sprintf("sent %s in the order", countOf(o.Sent, "message"))
	if outside > 0 {
		text += fmt.Sprintf(" and %d outside the order (%s)", outside, strings.Join(reasons, ", "))
	}
	return []string{text + "; the longest wait for the order was " + ms(o.LongestHold)}
}

// bypassText returns lines about the current episode of bypassing and the earlier ones.
func bypassText(o *status.Order, now time.Time) (lines []string) {
	if o.Bypassing != "" {
		lines = append(lines, "BYPASSING: messages travel outside the order because "+status.ExplainBypass(o.Bypassing))
	}
	if o.BypassEpisodes > 0 {
		lines = append(lines, fmt.Sprintf("%s of bypassing since startup; the latest began %v ago",
			countOf(o.BypassEpisodes, "episode"), since(now, o.LastBypass)))
	}
	return lines
}

// digestText returns a line about the comparisons of digests, and one for each mismatch.
func digestText(o *status.Order, now time.Time) (lines []string) {
	if o.Comparisons > 0 {
		result := "all equal"
		if len(o.Mismatches) > 0 {
			result = "not all equal"
		}
		lines = append(lines, fmt.Sprintf("digests of the order: %s with peers, %s",
			countOf(o.Comparisons, "comparison"), result))
	}

	for i := range o.Mismatches {
		m := &o.Mismatches[i]
		lines = append(lines, fmt.Sprintf("DIGESTS DIFFER: %v ago: %s", since(now, m.Time), m))
	}
	return lines
}
