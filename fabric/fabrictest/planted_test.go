package fabrictest

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// plantedBug names a bug in the reference port, the case that must detect it, and a substring of
// the expected failure message.
type plantedBug struct{ bug, name, want string }

// planted lists at least one bug for each statement of the contract.
var planted = []plantedBug{
	{"frames are reordered", "order/mixed", "F1"},
	{"a frame arrives twice", "order/mixed", "twice"},
	{"large frames are truncated", "order/mixed", "not what was sent"},
	{"all destinations get the first one's prefix", "order/mixed", "P6"},
	{"the timestamp is dropped", "order/mixed", "stamp"},
	{"link sequences start at 0", "order/mixed", "expected link sequence 1"},
	{"Send retains the caller's buffer", "order/mixed", "not what was sent"},
	{"the wrong sender is reported", "order/mixed", "P4"},
	{"acked and dropped", "order/mixed", "never delivered"},
	{"a ticket resolves twice", "order/mixed", "after it was already resolved"},
	{"a ticket is forgotten", "order/mixed", "F2"},
	{"a resolution names the wrong lane", "order/mixed", "resolved in"},
	{"an old row is delivered again", "order/mixed", "must increase"},
	{"large frames are truncated", "order/sizes", "not what was sent"},
	{"the timestamp is dropped", "order/fields", "stamp"},
	{"link sequences start at 0", "order/fields", "expected link sequence 1"},
	{"the bulk lane has the highest priority", "order/lanes", "overtook"},
	{"lanes share their credit", "order/lanes", "its own credit"},
	{"a frame is numbered before it is queued", "order/concurrent senders", "F1"},
	{"a void is delivered", "order/void", "KindVoid"},

	{"acks of ticket 0 are reported", "tickets/zero", "ticket 0"},
	{"frames are acked before they are sent", "tickets/loss", "acked"},
	{"frames to a dead peer are acked", "tickets/dead receiver", "was dead when it was sent"},
	{"a loss is reported as an ack", "tickets/loss", "acked through a cut link"},
	{"a loss does not wrap ErrLost", "tickets/loss", "ErrLost"},
	{"a loss is silent", "tickets/loss", "missing"},
	{"gaps are not reported", "tickets/loss", "expected link sequence"},
	{"a gap names the wrong numbers", "tickets/loss", "gap"},
	{"a slow receiver's frames are dropped", "tickets/slow receiver", "never delivered"},
	{"unacked frames are delivered again", "tickets/acks lost", "twice"},
	{"a cut loses frames silently", "tickets/short cuts", "F1"},
	{"tickets do not time out", "tickets/stuck receiver", "not resolved"},
	{"frames expire despite lane progress", "tickets/steady receiver", "kept consuming frames"},

	{"Send blocks", "credit/refused", "Send never blocks"},
	{"an unbounded queue", "credit/large frames", "F3"},
	{"an unbounded queue", "credit/one batch", "F3"},
	{"empty frames use no credit", "credit/empty frames", "F3"},
	{"the queue for a dead peer is unbounded", "credit/dead receiver", "F3"},
	{"an unknown peer yields ErrLinkDown", "refused/unknown peer", "unknown peer"},
	{"credit leaks", "credit/large frames", "credit did not return"},
	{"one destination without credit blocks the others", "credit/refused", "with credit was refused"},
	{"Send returns an untyped error", "credit/refused", "SendError"},
	{"a refused frame is sent anyway", "credit/refused", ""},
	{"size limits are not checked", "refused/too large", "too large"},
	{"the wrong frame of a batch is refused", "refused/bad frame", "want frame 1"},

	{"Publish retains the caller's buffer", "order/mixed", "not what was published"},
	{"prompt is ignored", "rows/prompt", "arrives"},
	{"rows are not withheld", "rows/withheld", "withheld from it"},
	{"withheld rows are never resumed", "rows/withheld", "arrives"},
	{"stale rows are accepted", "rows/refused", "ErrStaleRow"},
	{"every version of a row is queued", "rows/latest wins", "queued for a blocked receiver"},
	{"a row is not retransmitted", "rows/cut", "arrives"},
	{"concurrent Publish calls race", "rows/concurrent", ""},
	{"the row of an old incarnation is delivered again", "rows/restart", "arrives"},

	{"bytes are overwritten during Deliver", "order/mixed", "not what was sent"},
	{"handler calls run at the same time", "handler/serial", "same time"},
	{"Row runs concurrently with other calls", "handler/serial", "same time"},
	{"a frame arrives twice", "handler/reenters", "twice"},

	{"a peer crash is not reported", "member/kill", "report the link as down"},
	{"a link is down without a reason", "member/kill", "without a reason"},
	{"one destination without credit blocks the others", "member/others unaffected", "surviving member"},
	{"frames of an earlier incarnation arrive", "member/sender restarts", "earlier incarnation"},
	{"frames of a dead receiver go to its next incarnation", "member/receiver restarts", "twice"},

	{"a restart keeps the incarnation", "member/closed and restarted", "new incarnation"},

	{"Close does not resolve", "close/under load", "not resolved when Close"},
	{"Close resolves tickets with ErrLinkDown", "close/under load", "other than ErrClosed"},
	{"delivers after Close", "close/receiver", "P9"},
	{"Send succeeds after Close", "close/afterwards", "after Close"},
	{"a second Close fails", "close/afterwards", "repeated Close"},
	{"Close does not wait", "close/waits", "handler call was running"},
	{"Close leaks a goroutine", "close/leaks", "goroutines"},

	{"capabilities change", "report/capabilities", "P8"},
	{"the clock goes backward", "report/clock", "went backward"},
	{"the clock exceeds its error bound", "report/clock", "off by"},
	{"a counter decreases", "report/stats", "decreased"},
	{"refusals are not counted", "credit/refused", "NoCredit"},
	{"the queue is misreported", "report/stats", "Queued"},
}

// TestSuiteFindsPlantedBugs is the negative control for the suite.
func TestSuiteFindsPlantedBugs(t *testing.T) {
	only := os.Getenv("FABRICTEST_BUG")
	for _, p := range planted {
		if only != "" && !strings.Contains(p.bug, only) {
			continue
		}
		if raceEnabled && races[p.bug] {
			continue // covered by TestSuiteFindsRacyPlantedBugs
		}
		t.Run(p.bug+" - "+p.name, p.find)
	}
}

// find runs the case for the planted bug and fails if it does not report the expected message.
func (p *plantedBug) find(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		found := Violations(t, refFactory(p.bug), p.name)
		time.Sleep(time.Minute) // Some bugs leave handler calls running after Close.

		for _, v := range found {
			if strings.Contains(v.Message, p.want) {
				t.Logf("detected: %s", v.Message)
				return
			}
		}
		t.Errorf("case %s did not detect bug %q: want a failure containing %q, got %q", p.name, p.bug, p.want, found)
	})
}

// Every case needs a planted bug, to prove that the case can fail.
func TestEveryConformanceCaseHasPlantedBugToDetect(t *testing.T) {
	finds := map[string]bool{}
	for _, p := range planted {
		finds[p.name] = true
	}
	for _, name := range caseNames() {
		if !finds[name] {
			t.Errorf("case %q has no planted bug", name)
		}
	}
}

// races lists the planted bugs that are data races, which the race detector would report before the
// suite could.
var races = map[string]bool{
	"Send retains the caller's buffer": true, "Publish retains the caller's buffer": true, "bytes are overwritten during Deliver": true,
}
