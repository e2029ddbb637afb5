package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/golden"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

var memberIDs = []fabric.MemberID{0x8e9e05c52164694d, 0x91bc3c398fb3c146, 0xfd422379fda50e48}

// reportOf returns the state of member i in a cluster whose three members have the given causes. Member 0
// leads.
func reportOf(i int, causes ...status.Cause) status.Member {
	s := healthy()
	s.Member = memberIDs[i]
	s.Health = &status.Health{Term: 7, Leader: memberIDs[0]}
	for j, cause := range causes {
		s.Health.Links = append(s.Health.Links, [2]fabric.MemberID{memberIDs[j], memberIDs[(j+1)%len(memberIDs)]})
		m := status.MemberHealth{Member: memberIDs[j], Name: fmt.Sprint("etcd", j+1), Cause: cause, Sync: 1.2}
		s.Health.Members = append(s.Health.Members, m)
	}
	return s
}

func exitCode(err error) int {
	if exit, ok := errors.AsType[cli.ExitError](err); ok {
		return exit.Code
	}
	if err != nil {
		return 1
	}
	return 0
}

func TestSummaryMatchesGoldenFile(t *testing.T) {
	stock := reportOf(0, "", "", "")
	stock.Health.Members[1] = status.MemberHealth{Member: memberIDs[1], Name: "etcd2", Unmeasured: true}
	stock.Health.Members[2].Learner = true

	hung := reportOf(0, "", "", status.DiskHung)
	hung.Health.Members[2].Impaired = true
	hung.Health.Members[2].Draining = true
	hung.Health.Members[2].DiskWait = 4200
	hung.Health.Members[2].Lag = 412

	slow := reportOf(0, status.DiskSlow, status.DiskSlow, "from the future")
	slow.Health.Members[0].Sync = 300
	slow.Health.Members[1].Sync = 280
	slow.Health.Members[2].Impaired = true

	cutOff := reportOf(2, status.Unreachable, status.Unreachable, status.CutOff)
	cutOff.Health.Leader = 0
	cutOff.Health.Members[2].RefusesClients = true

	leaderless := reportOf(0, "", "", "")
	leaderless.Health.Leader = 0

	findings := degraded()
	findings.Health = reportOf(0, "", "", "").Health
	findings.Peers[1].Suspected = false
	findings.Audit = &status.Audit{Reports: []status.AuditReport{{
		Member:  memberIDs[1],
		Verdict: status.VerdictExposed,
		Text:    "member 91bc3c398fb3c146 has signed two logs",
		Time:    *at(time.Hour),
	}}}

	var b strings.Builder
	for _, s := range []status.Member{reportOf(0, "", "", ""), stock, hung, slow, cutOff, leaderless, findings} {
		a := survey.Assess(survey.Evidence{Time: now, Answers: []survey.Answer{{States: []status.Member{s}}}})
		if err := writeReport(&b, a, false, now); err != nil {
			t.Fatal(err)
		}
		b.WriteString("-----\n")
	}
	golden.Compare(t, "testdata/summary.txt", b.String())
}

func TestStatusExitCodeTellsVerdict(t *testing.T) {
	for want, state := range map[int]status.Member{
		0: reportOf(0, "", "", ""),
		1: reportOf(0),
		3: reportOf(0, "", status.DiskSlow, ""),
		4: reportOf(0, "", status.DiskHung, status.DiskHung),
	} {
		endpoint := serveStates(t, state).URL
		for _, format := range []string{"--json=false", "--json"} {
			if _, err := runStatusCmd(t, format, "--endpoints", endpoint); exitCode(err) != want {
				t.Errorf("%s: got exit code %d (%v), want %d", format, exitCode(err), err, want)
			}
		}
	}
}

func TestOKToStopFailsUnlessItCanEstablishAYes(t *testing.T) {
	metricsURL := serveStates(t, reportOf(0, "", "", "")).URL
	for args, want := range map[string]string{
		"--ok-to-stop=etcd2":            "pass the client URLs",
		"--ok-to-stop=etcd2 --wait=1ms": "pass the client URLs",
		"--ok-to-stop=etcd4 --wait=1h":  "exactly one of etcd1, etcd2 and etcd3",
	} {
		_, err := runStatusCmd(t, append(strings.Fields(args), "--endpoints", metricsURL)...)
		if exitCode(err) != 1 || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: status returned %v, want an error that contains %q", args, err, want)
		}
	}
}

func TestStatusDetailsCallMembersByName(t *testing.T) {
	state := degraded()
	state.Health = reportOf(0, "", "", "").Health
	out, _ := runStatusCmd(t, "--details", "--endpoints", serveStates(t, state).URL)

	for i, id := range memberIDs {
		if strings.Contains(out, id.String()) || !strings.Contains(out, fmt.Sprint("member etcd", i+1)) {
			t.Errorf("the output does not call %s by its name throughout:\n%s", id, out)
		}
	}
}

func TestStatusJSONHasAssessmentEvenIfFirstEndpointFails(t *testing.T) {
	good := serveStates(t, reportOf(0, "", status.DiskSlow, ""))
	out, _ := runStatusCmd(t, "--json", "--endpoints", "127.0.0.1:1,"+good.URL)

	var got statusJSON
	if err := json.Unmarshal([]byte(out), &got); err != nil {
		t.Fatalf("decode output: %v\n%s", err, out)
	}
	if len(got.Endpoints) != 2 || got.Assessment == nil || got.Verdict != survey.Degraded {
		t.Errorf("want two endpoints and the verdict degraded, got:\n%s", out)
	}
}

func TestStatusPrintsDetailsOnRequestOrWithoutHealth(t *testing.T) {
	current := serveStates(t, reportOf(0, "", "", "")).URL
	older := serveStates(t, healthy()).URL
	for _, details := range []bool{false, true} {
		out, err := runStatusCmd(t, fmt.Sprint("--details=", details), "--endpoints", current+","+older+",127.0.0.1:1")
		if err != nil || !strings.HasPrefix(out, "healthy: ") {
			t.Errorf("status returned %v, want a healthy cluster:\n%s", err, out)
		}
		if strings.Contains(out, "at "+current+"\n") != details || !strings.Contains(out, "at "+older+"\n") {
			t.Errorf("--details=%t shows the wrong endpoints:\n%s", details, out)
		}
		if strings.Count(out, "No answer from http://127.0.0.1:1: ") != 1 {
			t.Errorf("output does not note the failed endpoint once:\n%s", out)
		}
	}
}

func TestStatusRejectsEndpointsOfDifferentClusters(t *testing.T) {
	foreign := reportOf(1, "", "", "")
	foreign.Cluster = "f00"
	endpoints := serveStates(t, reportOf(0, "", "", "")).URL + "," + serveStates(t, foreign).URL

	out, err := runStatusCmd(t, "--endpoints", endpoints)
	if exitCode(err) != 1 || !strings.Contains(err.Error(), "cluster f00") || out != "" {
		t.Errorf("status printed %q and returned %v, want only an error that names the clusters", out, err)
	}
}

func TestStatusAsksOtherMembersAfterLossOfContact(t *testing.T) {
	majority := func() status.Member { return reportOf(0, "", "", status.Unreachable) }
	minority := func() status.Member { return reportOf(2, status.Unreachable, status.Unreachable, status.CutOff) }
	foreign := minority()
	foreign.Cluster = "f00"

	for name, tc := range map[string]struct {
		given, advertised status.Member
		wantCutOff        bool
	}{
		"endpoint in the majority":     {majority(), minority(), true},
		"endpoint is cut off":          {minority(), majority(), true},
		"URL leads to another cluster": {majority(), foreign, false},
	} {
		for i, m := range tc.given.Health.Members {
			if m.Member == tc.advertised.Member {
				tc.given.Health.Members[i].ClientURLs = []string{"http://127.0.0.1:1", serveStates(t, tc.advertised).URL}
			}
		}

		out, err := runStatusCmd(t, "--endpoints", serveStates(t, tc.given).URL)
		if exitCode(err) != exitDegraded || strings.Contains(out, "cut off: it hears") != tc.wantCutOff {
			t.Errorf("%s: status returned %v and unexpected output:\n%s", name, err, out)
		}
	}
}

func TestStatusWatchPrintsSummaryAndHealthEvents(t *testing.T) {
	f := newFakeAdmin()
	f.state = reportOf(0, "", "", "")
	out, end := startWatch(t, "--endpoints", f.serve(t, nil))
	out.wait(t, "healthy: tolerates 1 further failure", 1)

	slow := status.MemberHealth{Name: "etcd2", Cause: status.DiskSlow, Sync: 300}
	e := status.Event{Health: &status.HealthEvent{MemberHealth: slow}}
	f.events <- &adminpb.WatchResponse{What: &adminpb.WatchResponse_EventJson{EventJson: toJSON(e)}}
	out.wait(t, "member etcd2: disk slow: syncs take 300 ms\n", 1)
	if err := end(); err != nil {
		t.Error(err)
	}
}
