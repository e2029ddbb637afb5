package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

func TestParseSeparatesDVFlagsFromEtcdArguments(t *testing.T) {
	for name, tc := range map[string]struct {
		args string // without the program name
		etcd string // arguments passed to etcd
		own  string // extracted --dv-* flags
	}{
		"nothing":                            {"", "", ""},
		"only etcd flags":                    {"--name m1 --data-dir=/d", "--name m1 --data-dir=/d", ""},
		"dv flag between etcd flags":         {"--name m1 --dv-mode=off --data-dir /d", "--name m1 --data-dir /d", "dv-mode=off"},
		"dv flag with separate value":        {"--dv-mode off --name m1", "--name m1", "dv-mode=off"},
		"one dash":                           {"-dv-mode=off -name m1", "-name m1", "dv-mode=off"},
		"boolean etcd flag before dv flag":   {"--pre-vote --dv-mode=off", "--pre-vote", "dv-mode=off"},
		"bool with a value":                  {"--pre-vote=false --dv-mode=off", "--pre-vote=false", "dv-mode=off"},
		"value that looks like a dv flag":    {"--name --dv-mode=off", "--name --dv-mode=off", ""},
		"dv flag without a value":            {"--dv-mode", "", "dv-mode"},
		"unknown dv flag":                    {"--dv-mood=x", "", "dv-mood=x"},
		"unknown etcd flag":                  {"--no-such=x --dv-mode=off", "--no-such=x", "dv-mode=off"},
		"positional argument ends the flags": {"--name m1 word --dv-mode=off", "--name m1 word --dv-mode=off", ""},
		"two dashes end the flags":           {"--name m1 -- --dv-mode=off", "--name m1 -- --dv-mode=off", ""},
		"broken flag":                        {"---x --dv-mode=off", "---x --dv-mode=off", ""},
		"gateway":                            {"gateway start --dv-mode=off", "gateway start --dv-mode=off", ""},
	} {
		t.Run(name, func(t *testing.T) {
			cl := parse(append([]string{"etcd-dv"}, strings.Fields(tc.args)...))
			var own []string
			for _, f := range cl.dvFlags {
				s := f.name
				if f.hasValue {
					s += "=" + f.value
				}
				own = append(own, s)
			}
			if got := strings.Join(cl.etcdArgs, " "); got != strings.TrimSpace("etcd-dv "+tc.etcd) {
				t.Errorf("etcd arguments = %q, want %q", got, tc.etcd)
			}
			if got := strings.Join(own, " "); got != tc.own {
				t.Errorf("dv flags = %q, want %q", got, tc.own)
			}
		})
	}
}

func TestParseRecordsRelevantEtcdFlags(t *testing.T) {
	for args, want := range map[string]commandLine{
		"--version":                 {version: true},
		"-version":                  {version: true},
		"--version=false":           {},
		"--name m1 --help":          {help: true},
		"-h":                        {help: true},
		"--config-file /c":          {configFile: "/c"},
		"--config-file=/c":          {configFile: "/c"},
		"--name --version":          {},
		"grpc-proxy start -h":       {subcommand: true},
		"--name x -- --version":     {},
		"--dv-mode=off --version=1": {version: true},
	} {
		got := parse(append([]string{"etcd-dv"}, strings.Fields(args)...))
		if got.version != want.version {
			t.Errorf("%q: version = %v, want %v", args, got.version, want.version)
		}
		if got.help != want.help {
			t.Errorf("%q: help = %v, want %v", args, got.help, want.help)
		}
		if got.configFile != want.configFile {
			t.Errorf("%q: configFile = %q, want %q", args, got.configFile, want.configFile)
		}
		if got.subcommand != want.subcommand {
			t.Errorf("%q: subcommand = %v, want %v", args, got.subcommand, want.subcommand)
		}
	}
}

func TestApplyToSetsFlagsAndReportsAllErrors(t *testing.T) {
	s := etcdhook.Settings{Mode: etcdhook.ModeOff, Drain: etcdhook.SwitchOn}
	cl := parse([]string{"etcd-dv", "--dv-mode=auto", "--dv-fabrics", "stream,udp"})
	if err := cl.applyTo(&s); err != nil {
		t.Fatal(err)
	}
	if s.Mode != etcdhook.ModeAuto || !slices.Equal(s.Fabrics, []string{"stream", "udp"}) || s.Drain != etcdhook.SwitchOn {
		t.Errorf("got %+v", s)
	}
	cl = parse([]string{"etcd-dv", "--dv-mood=x", "--dv-control-timeout=soon", "--dv-mode"})
	err := cl.applyTo(&s)
	for _, want := range []string{"--dv-mood is unknown", "--dv-mode needs a value", `--dv-control-timeout: "soon"`} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in error %v", want, err)
		}
	}
}

// split must know etcd's boolean flags, or it would take the next argument for their value.
func TestEtcdBoolsListsBooleanFlags(t *testing.T) {
	bools := etcdBools()
	for name, want := range map[string]bool{
		"version": true, "pre-vote": true, "client-cert-auth": true, "auto-tls": true,
		"name": false, "data-dir": false, "config-file": false, "listen-peer-urls": false,
	} {
		if bools[name] != want {
			t.Errorf("--%s is boolean = %v, want %v", name, bools[name], want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("--name m1 --dv-mode=off --dv-fabrics udp")
	f.Fuzz(func(t *testing.T, args string) {
		in := strings.Fields(args)
		cl := parse(append([]string{"etcd-dv"}, in...))
		out := len(cl.etcdArgs) - 1
		for _, own := range cl.dvFlags {
			out += len(own.raw)
		}
		if out != len(in) {
			t.Errorf("%d arguments became %d", len(in), out)
		}
	})
}
