package netflags

import (
	"flag"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/testcert"
)

// A mistake in the flags must not result in a member that runs without TLS or on another fabric.
func TestMistakesAreRefused(t *testing.T) {
	files := testcert.NewAuthority("members").Files(t, "member-1")
	ca := "--ca-file=" + files.TrustedCAFile
	cert := "--cert-file=" + files.CertFile
	key := "--key-file=" + files.KeyFile

	for want, args := range map[string][]string{
		"must be set together":    {ca},
		"contains no certificate": {cert, key, "--ca-file=" + files.KeyFile},
		"use https://host:port":   {ca, cert, key},
		"unknown fabric":          {"--fabrics=udp,tcp"},
		"does not list verbs":     {"--rdma-device=mlx5_0"},
	} {
		set := flag.NewFlagSet("example", flag.ContinueOnError)
		flags := Register(set)
		if err := set.Parse(args); err != nil {
			t.Fatal(err)
		}

		_, err := flags.Config("http://127.0.0.1:1")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Config with %q returned %v, want an error with %q", args, err, want)
		}
	}
}
