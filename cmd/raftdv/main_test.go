package main

import (
	"os"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/ops/cli/clitest"
)

func TestMain(m *testing.M) {
	// The developer's settings for etcdctl must not affect the tests.
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "ETCDCTL_") {
			os.Unsetenv(name)
		}
	}
	clitest.Main(m, main)
}

func TestTextFromMembersIsEscaped(t *testing.T) {
	state := healthy()
	state.Fabrics[0].Name = "\x1b[2J"

	got := clitest.RunMain(t, t.TempDir(), "status", "--details", "--endpoints", serveStates(t, state).URL)
	if strings.Contains(got.Stdout+got.Stderr, "\x1b") || !strings.Contains(got.Stdout, `fabric \u001b[2J`) {
		t.Errorf("got %#v, want the fabric's name with an escaped control character", got)
	}
}

func TestHelpExamplesAreValidCommands(t *testing.T) {
	if n := clitest.CheckExamples(t, newRootCmd); n < 5 {
		t.Errorf("found %d examples, want at least 5", n)
	}
	for _, invalid := range []string{"bench", "status --wotch", "status --timeout=x", "evidence verify"} {
		if clitest.Parse(newRootCmd(), strings.Fields(invalid)...) == nil {
			t.Errorf("Parse(%q) succeeded, want an error", invalid)
		}
	}
}

func TestWrongCommandLineExitsWithUsageCode(t *testing.T) {
	clitest.CheckUsageErrors(t, newRootCmd(), map[string]string{
		"status --command-timeout=soon":                       "invalid argument",
		"status --dial-timeout=-1s":                           "must not be negative",
		"status -w protobuf":                                  "use simple, table or json",
		"status --endpoints=ftp://host":                       "invalid endpoint",
		"status --ok-to-stop=":                                "no member to ask about",
		"status --wait=1s":                                    "no member to ask about",
		"status --ok-to-stop=etcd2 --watch":                   "none of the others",
		"dashboard --listen=nowhere":                          "host:port",
		"trace --endpoints=a:1,b:2":                           "one member",
		"backup":                                              "name one file",
		"backup --keep=1 -":                                   "need a directory",
		"backup --keep=-1 .":                                  "negative",
		"trace --user=root":                                   "no password",
		"elections sometimes":                                 "sometimes",
		"scrub --cert=client.crt":                             "used together",
		"diff missing.db missing.db":                          "missing.db",
		"evidence verfy":                                      "verfy",
		"evidence verify . --cacert=ca.pem":                   "requires --members",
		"revision":                                            "--at is required",
		"revision --at=teatime":                               "teatime",
		"revision --at=-1s --endpoints=":                      "must not be empty",
		"doctor --priority=0":                                 "--priority",
		"doctor --disk=missing":                               "--disk",
		"schedule":                                            "required flag",
		"schedule --members=3 --rate=fast --clock-error=5us":  "--rate",
		"schedule --members=0 --rate=1Gbit --clock-error=5us": "number of members",
	})
}

func TestStateOfTheHostIsNoUsageError(t *testing.T) {
	busy := serveStates(t).Listener.Addr().String()

	for line, want := range map[string]string{
		"dashboard --listen=" + busy:                         "--listen",
		"sidecar --listen-metrics=" + busy + " -- --name=m1": "--listen-metrics",
		"sidecar --etcd-uid=1234567":                         "no etcd process",
	} {
		got := clitest.RunMain(t, t.TempDir(), strings.Fields(line)...)
		if got.Code != 1 {
			t.Errorf("%s: exit code %d, want 1: %s", line, got.Code, got.Stderr)
		}
		if !strings.Contains(got.Stderr, want) {
			t.Errorf("%s: the error %q does not contain %q", line, got.Stderr, want)
		}
	}
}

func TestCompletionOffersValues(t *testing.T) {
	clitest.CheckCompletions(t, newRootCmd, map[string]string{
		"elections ":             "observe",
		"status -w ":             "json",
		"trace --write-out=":     "json",
		"doctor --require=udp,s": "udp,stream",
	})
}
