package status

import (
	"strings"
	"testing"
)

func TestHealthEventText(t *testing.T) {
	for want, m := range map[string]MemberHealth{
		" is healthy again":                                     {},
		": unreachable: it is down or cut off":                  {Cause: Unreachable},
		": cut off: it hears no majority of the voters":         {Cause: CutOff},
		": defragmenting; it refuses clients":                   {Cause: Defragmenting, Draining: true, RefusesClients: true},
		": disk hung: a write has been waiting for 4.2 s":       {Cause: DiskHung, DiskWait: 4200},
		": disk hung; clients should use another member":        {Cause: DiskHung, Draining: true},
		": damaged data":                                        {Cause: DamagedData},
		": starved of CPU: it waits for a CPU 80 % of the time": {Cause: StarvedOfCPU, CPUWait: 0.8},
		": disk slow: syncs take 300 ms":                        {Cause: DiskSlow, Sync: 300.2},
		": apply stalled: it is 17 entries behind":              {Cause: ApplyStalled, Lag: 17},

		": lossy link: the link between etcd1 and etcd2 loses 15 % of its packets": {
			Cause: LossyLink, Loss: 0.15, LossyPeer: 2, LossyPeerName: "etcd2",
		},
		": lossy link: the link between etcd1 and 27 has lost packets": {Cause: LossyLink, LossyPeer: 27},
		": lossy link": {Cause: LossyLink},
	} {
		m.Name = "etcd1"
		e := Event{Health: &HealthEvent{m}}
		if got := e.String(); got != "member etcd1"+want {
			t.Errorf("got %q, want %q", got, "member etcd1"+want)
		}
	}
}

func TestMemberWithoutNameIsLabeledWithItsID(t *testing.T) {
	m := MemberHealth{Member: 26}
	if got := m.Label(); got != "26" {
		t.Errorf("Label() = %q, want 26", got)
	}
}

func TestEveryCauseHasAdvice(t *testing.T) {
	for _, c := range Causes() {
		if !strings.HasSuffix(c.Advice(), ".") {
			t.Errorf("advice for %s = %q, want a sentence", c, c.Advice())
		}
	}
}

func TestRunbookAddressEndsWithAnchorOfHeading(t *testing.T) {
	if got, want := StarvedOfCPU.Runbook(), "/runbook.md#starved-of-cpu"; !strings.HasSuffix(got, want) {
		t.Errorf("Runbook() = %q, want it to end with %q", got, want)
	}
}
