package dashboard

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// An orderView describes a member's ordered delivery.
type orderView struct {
	View   uint64 `json:"view"`
	Member bool   `json:"member"`
	// Episodes counts the episodes of bypassing, and LastBypass is when the latest one began.
	Episodes    uint64 `json:"episodes"`
	LastBypass  int64  `json:"lastBypass,omitempty"`
	Comparisons uint64 `json:"comparisons"`
	Mismatches  int    `json:"mismatches"`
}

// order returns the member's state of ordered delivery, or nil if it reports none.
func (x *member) order() *status.Order {
	if x.report == nil || x.report.state == nil {
		return nil
	}
	if o := x.report.state.Order; o != nil && o.Delivery == "ordered" {
		return o
	}
	return nil
}

func (x *member) orderView() *orderView {
	o := x.order()
	if o == nil {
		return nil
	}

	v := &orderView{
		View:        o.View,
		Member:      o.Member,
		Episodes:    o.BypassEpisodes,
		Comparisons: o.Comparisons,
		Mismatches:  len(o.Mismatches),
	}
	if o.BypassEpisodes > 0 {
		v.LastBypass = o.LastBypass.UnixMilli()
	}
	return v
}

// orderFindings returns the current exceptions from the order.
func (m *model) orderFindings() (all []note) {
	add := func(key, text string) {
		all = append(all, note{key: kindOrder + " " + key, Kind: kindOrder, Text: clip(text, maxText)})
	}

	outside := m.newestOrder().Outside
	for _, x := range m.members {
		if o := x.order(); o != nil && o.Bypassing != "" {
			add(x.id, fmt.Sprintf("%s sends messages outside the order: %s", x.id, status.ExplainBypass(o.Bypassing)))
		}

		// A member that is not running has a note already.
		isOutside := slices.ContainsFunc(outside, func(id fabric.MemberID) bool { return id.String() == x.id })
		if isOutside && !x.absent() {
			add(x.id+" outside", x.id+" is not in the view: messages to it travel outside the order")
		}
	}
	return all
}

// newestOrder returns the state of the member that knows the newest view, because a member that is cut
// off still reports an earlier one. It returns an empty state if there is no view.
func (m *model) newestOrder() *status.Order {
	newest := new(status.Order)
	for _, x := range m.members {
		o := x.order()
		if o != nil && cmp.Or(cmp.Compare(o.Origin, newest.Origin), cmp.Compare(o.View, newest.View)) > 0 {
			newest = o
		}
	}
	return newest
}

// mismatchNotes returns a note for each peer whose digest has differed from that of x.
func (x *member) mismatchNotes() (all []note) {
	o := x.order()
	if o == nil {
		return nil
	}

	for _, d := range o.Mismatches {
		all = append(all, note{
			key:      fmt.Sprint("digest ", d.Peer, " ", d.View),
			Kind:     kindOrder,
			Text:     fmt.Sprintf("%s has delivered other messages in view %d", d.Peer, d.View),
			Critical: true,
			From:     d.Time.UnixMilli(),
		})
	}
	return all
}

// orderEvent processes an event that may concern the order. Most episodes of bypassing are too short
// for a poll to see them, so each is recorded from its events.
func (m *model) orderEvent(e *status.Event) {
	if e.View != nil || e.Bypass != nil || e.Mismatch != nil {
		m.pollNow = true
	}
	if e.Bypass != nil {
		m.addInstantNote(kindOrder, e.Time, clip(e.Member.String()+" reports: "+e.String(), maxText))
	}
}
