//go:build e2e

package packaging

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/archtest"
	"github.com/raftdv/dv/internal/ops/doctor"
)

const messagesPage = root + "/docs/operators/messages.md"

var messageDirs = []string{
	"raftdv", "fabric", "cmd", "internal/network", "internal/transport", "internal/base/durable",
	"internal/etcd/compat", "internal/etcd/datacheck", "internal/etcd/redirect", "internal/etcd/twin",
	"internal/ops/adminclient", "internal/ops/doctor",
}

func TestDocumentedMessagesExistInCode(t *testing.T) {
	page, err := os.ReadFile(messagesPage)
	if err != nil {
		t.Fatal(err)
	}
	texts, err := StringConstants(root, messageDirs...)
	if err != nil {
		t.Fatal(err)
	}
	messages := Messages(string(page))
	if len(messages) < 20 {
		t.Errorf("found only %d documented messages, want at least 20", len(messages))
	}
	for _, f := range CheckMessages(messages, texts) {
		t.Error(f)
	}
}

func TestDocumentedMessageMissingFromCodeIsDetected(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	write(
		"a.go",
		"package a\n\nvar e = fmt.Errorf(\"%w from %s for %5.2f: firewall?\", x, y, z)\nvar f = \"the first half\" +\n\t\" and the second\"\nvar g = \"answer of \" + name + \": not understood\"\nvar h = \"it broke\"\n",
	)
	write("a_test.go", "package a\n\nvar t = \"said by a test alone\"\n")
	texts, err := StringConstants(dir, ".")
	if err != nil {
		t.Fatal(err)
	}
	for message, ok := range map[string]bool{
		"… from … for …: firewall?":        true,
		"the first half and the second":    true,
		"answer of …: not understood":      true,
		"… from … for …: a firewall?":      false,
		"said by a test alone":             false,
		"it broke from … for …: firewall?": true, // another string constant fills the placeholder
		"it from … for …: firewall?":       false,
		"… … …":                            false, // too short to identify a message
		"the first half and the second.":   false,
		"a message that was never in code": false,
	} {
		faults := CheckMessages([]string{message}, texts)
		if (len(faults) == 0) != ok {
			t.Errorf("%q: %q", message, faults)
		}
	}
	page := "# Title\n\n### `… from …: a heading`\n\n`a code line`\n\n## `code` and words\n"
	if got := Messages(page); len(got) != 1 || got[0] != "… from …: a heading" {
		t.Errorf("Messages() = %q, want only the heading that consists of code", got)
	}
}

func TestDocumentedLinksFlagsAndTargetsExist(t *testing.T) {
	makefile, err := os.ReadFile(root + "/Makefile")
	if err != nil {
		t.Fatal(err)
	}

	tree, err := archtest.Load(root)
	if err != nil {
		t.Fatal(err)
	}
	pages := slices.DeleteFunc(tree.Files, func(name string) bool { return filepath.Ext(name) != ".md" })
	if !slices.Contains(pages, "README.md") {
		t.Fatalf("the pages %q are not those of this repository", pages)
	}

	for _, page := range pages {
		faults, err := CheckPage(filepath.Join(root, page), string(makefile))
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range faults {
			t.Errorf("%s: %s", page, f)
		}
	}
}

func TestStaleReferencesInDocumentationAreDetected(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "there.md"), []byte("# A heading: `code`, and more\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		"[x](there.md) [y](there.md#a-heading-code-and-more) [z](https://etcd.io)": "",
		"`--dv-mode=off`, `--dv-*`, ETCD_DV_MODE, `ETCD_DV_*`":                     "",
		"make do\n\n    sudo make install\n\n`CGO_ENABLED=0 make build`":           "",
		"`--dv-flags=--dv-mood=off`":                                               "there is no flag --dv-mood",
		"[x](gone.md)":                                                             "gone.md",
		"[x](there.md#headings)":                                                   "no such heading",
		"[x](#here)":                                                               "no such heading",
		"`--dv-mood=off`":                                                          "there is no flag --dv-mood",
		"set ETCD_DV_MOOD":                                                         "there is no variable ETCD_DV_MOOD",
		"    make instal":                                                          "there is no target instal",
		"`make instal`":                                                            "there is no target instal",
	} {
		path := filepath.Join(dir, "page.md")
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		faults, err := CheckPage(path, "install:\nbuild:\n")
		if err != nil || (want == "") != (len(faults) == 0) || want != "" && !strings.Contains(faults[0], want) {
			t.Errorf("%q: %q, %v, want %q", text, faults, err, want)
		}
	}
}

// The sample output of raftdv doctor in the documentation must list every peer transport and every
// check, with its current description.
func TestDocumentedDoctorOutputIsCurrent(t *testing.T) {
	page, err := os.ReadFile(root + "/docs/operators/install.md")
	more, err2 := os.ReadFile(root + "/docs/operators/rdma.md")
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	page = append(page, more...)
	r := doctor.Run(t.Context(), doctor.Options{})
	for _, v := range r.Verdicts {
		if !regexp.MustCompile(`(?m)^ *` + v.Fabric + ` `).Match(page) {
			t.Errorf("the sample output of raftdv doctor in the documentation lacks the transport %s: paste the current output", v.Fabric)
		}
	}
	for _, f := range r.Findings {
		if !regexp.MustCompile(`(?m)^ +` + f.Name + ` +\w+ +` + regexp.QuoteMeta(f.About)).MatchString(string(page)) {
			t.Errorf("the documented doctor output lacks probe %s, %q: paste the current output", f.Name, f.About)
		}
	}
}
