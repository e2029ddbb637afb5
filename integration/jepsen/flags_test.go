package jepsen

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func wantText(t *testing.T, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(strings.Join(strings.Fields(text), " "), want) {
			t.Errorf("want %q in:\n%s", want, text)
		}
	}
}

func wantError(t *testing.T, err error, wants ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("got no error, want %q", wants)
	}
	wantText(t, err.Error(), wants...)
}

func TestArgumentsAndVariablesBecomeFlags(t *testing.T) {
	args := strings.Fields("--pre-vote -max-wals 7 --cors=*")
	flags, err := ParseFlags(args, []string{"ETCD_DV_DRAIN=on", "ETCD_MAX_WALS=7"})

	const want = "'--cors=*' --dv-drain=on --max-wals=7 --pre-vote=true"
	if err != nil || flags.String() != want {
		t.Errorf("ParseFlags() = %v, %v; want %s", flags, err, want)
	}
}

func TestFlagsThatCannotBePassedAreRefusedByName(t *testing.T) {
	args := strings.Fields("--listen-peer-urls=x stray --log-level=fatal --snapshot=5 --max-wals=1")
	_, err := ParseFlags(args, []string{"ETCD_CONFIG_FILE=x", "ETCD_MAX_WALS=2"})
	wantError(t, err, "--listen-peer-urls", "stray", "--log-level", "--snapshot", "ETCD_CONFIG_FILE", "ETCD_MAX_WALS")

	test := planned(t, 3, 1, "swap")
	test.Availability = true
	test.SetFlags(Flags{"dv-audit": "strict", "auth-token": "simple", "auto-compaction-retention": "1s", "name": "x"})
	wantError(t, test.Validate(), "--dv-audit", "--auth-token", "--auto-compaction-retention", "--name")
}

func TestStockGetsTheSameSetupButNoFlagsOfEtcdDV(t *testing.T) {
	var entries []Entry
	for _, transport := range []string{DV, Stock} {
		test := planned(t, 3, 1, "kill")
		test.Transport = transport
		plain := *test
		test.SetFlags(Flags{"dv-delivery": "ordered", "dv-drain": "on", "dv-audit": "strict", "snapshot-count": "7"})

		if setup := test.setupFlags(); !setup.NeedRoaming() || !setup.NeedPeerTLS() {
			t.Errorf("%s lacks roaming clients or certificates", transport)
		}
		if got := test.checksOrder(); got != (transport == DV) {
			t.Errorf("%s: checksOrder() = %v", transport, got)
		}
		if test.sameAs(&plain) {
			t.Errorf("%s: --resume would reuse a test without the flags", transport)
		}
		wantText(t, test.Command(), "--transport dv", "-- --dv-audit=strict")
		entries = append(entries, Entry{Test: test, Results: new(Results)})
	}

	var table strings.Builder
	WriteTable(&table, Compare(entries))
	wantText(t, table.String(), "--dv-drain | on | not passed", "--snapshot-count | 7 | 7", "entries | 100 | 100")
}

func TestStoredTestWithUnknownSettingIsRefused(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, testFile), []byte(`{"ordered": true}`), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := ReadTest(dir)
	wantError(t, err, `unknown field "ordered"`)
}

func TestErrorForUnrelatedVariableSaysToUnsetIt(t *testing.T) {
	flags, err := ParseFlags(nil, []string{"ETCD_DOWNLOAD_URL=x"})
	if err != nil {
		t.Fatal(err)
	}
	reason := complaint("m1 has exited:\nflag provided but not defined: -download-url\nUsage:\n")
	wantError(t, flags.startError("etcd", reason), `"unset ETCD_DOWNLOAD_URL"`)

	_, err = ParseFlags(nil, []string{"ETCD_VERSION=3.7.5"})
	wantError(t, err, `"unset ETCD_VERSION"`)
}
