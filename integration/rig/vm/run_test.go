package vm

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestConfigReportsAllErrorsAndSetsDefaults(t *testing.T) {
	err := (&Config{Hosts: 100, CPUs: 2, Memory: -1, Counted: true}).complete()
	for _, field := range []string{"Program", "Hosts", "Memory", "CPUs"} {
		if err == nil || !strings.Contains(err.Error(), field) {
			t.Errorf("error %v does not mention %s", err, field)
		}
	}
	c := Config{Program: "true", Counted: true}
	if err := c.complete(); err != nil {
		t.Fatal(err)
	}
	if c.Hosts != DefaultHosts {
		t.Errorf("Hosts = %d, want %d", c.Hosts, DefaultHosts)
	}
	if c.CPUs != 1 {
		t.Errorf("CPUs = %d, want 1", c.CPUs)
	}
	if c.Memory != DefaultMemory {
		t.Errorf("Memory = %d, want %d", c.Memory, DefaultMemory)
	}
}

// The archive must contain each file once, after its parent directories, and aligned to four bytes.
func TestImageWritesValidCPIOArchive(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "odd"), []byte("odd"), 0o755); err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	m := newImage(&b)
	for _, err := range []error{m.copy("a/b", dir), m.text("a/b/odd", "late"), m.link("x", "a"), m.close()} {
		if err != nil {
			t.Fatal(err)
		}
	}
	var got []string
	for b.Len() > 0 {
		var mode, size, length int
		header := string(b.Next(110))
		if _, err := fmt.Sscanf(header[14:22]+" "+header[54:62]+" "+header[94:102], "%x %x %x", &mode, &size, &length); err != nil {
			t.Fatalf("%q: %v", header, err)
		}
		name := strings.TrimRight(string(b.Next(length+(2-length)&3)), "\x00")
		got = append(got, fmt.Sprintf("%s %o %s", name, mode, b.Next(size)))
		b.Next(-size & 3)
	}
	want := "a 40755 |a/b 40755 |a/b/odd 100755 odd|x 120777 a|TRAILER!!! 0 "
	if s := strings.Join(got, "|"); s != want {
		t.Errorf("got  %s\nwant %s", s, want)
	}
}

func TestImageFollowsLinkToDirectory(t *testing.T) {
	target := t.TempDir()
	if err := os.WriteFile(filepath.Join(target, "page"), []byte("text"), 0o644); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.Symlink(target, filepath.Join(dir, "docs")); err != nil {
		t.Fatal(err)
	}

	var archive bytes.Buffer
	m := newImage(&archive)
	if err := m.copy("testdata", dir); err != nil {
		t.Fatal(err)
	}
	if err := m.close(); err != nil {
		t.Fatal(err)
	}

	const want = "testdata/docs/page"
	if !strings.Contains(archive.String(), want) {
		t.Errorf("the archive lacks %s", want)
	}
}
