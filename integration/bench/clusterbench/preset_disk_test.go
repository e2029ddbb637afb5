//go:build e2e

package clusterbench

import (
	"strings"
	"testing"
)

func TestDiskConfigReportsAllErrors(t *testing.T) {
	for want, cfg := range map[string]DiskConfig{
		"neither tmpfs nor real": {Disk: "floppy"},
		"not be on a real disk":  {Disk: DiskReal},
		"not be on a tmpfs":      {Disk: DiskTmpfs, Programs: Programs{Dir: "/proc"}},
		"use an emulated disk":   {Disk: DiskTmpfs, Loads: []string{loadSlowLeader}},
		`"clients-2" is unknown`: {Loads: []string{"clients-2"}},
		"-1 connections":         {Conns: -1},
		"0 turns":                {},
		"must not be negative":   {Duration: 1, RTT: -1},
	} {
		if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}
