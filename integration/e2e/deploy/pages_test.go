//go:build long

package deploy

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// These files contain the instructions that the tests follow.
const (
	installPage     = "docs/operators/install.md"
	kubernetesPage  = "docs/operators/kubernetes.md"
	maintenancePage = "docs/operators/maintenance.md"
	messagesPage    = "docs/operators/messages.md"
	networkPage     = "docs/operators/network.md"
	sidecarPage     = "docs/operators/sidecar.md"
	switchingPage   = "docs/operators/switching.md"
	upgradingPage   = "docs/operators/upgrading.md"
)

// read returns the text of a file of the repository.
func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repository, file))
	must(t, err)
	return string(text)
}

// extract returns the first group of the first match of pattern in a file of the repository.
func extract(t *testing.T, file, pattern string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(read(t, file))
	if match == nil {
		t.Fatalf("nothing in %s matches %q: adapt the test to the file", file, pattern)
	}
	return match[1]
}

// code matches a line of an indented block in Markdown or in a comment, or else inline code.
var code = regexp.MustCompile("(?m)^[ #] {3,}([^`\n]+)$|`([^`\n]+)`")

// documented returns the first command in a file of the repository that contains words.
func documented(t *testing.T, file, words string) string {
	t.Helper()
	for _, match := range code.FindAllStringSubmatch(read(t, file), -1) {
		command, _, _ := strings.Cut(match[1]+match[2], " # ")
		if strings.Contains(command, words) {
			return strings.TrimSpace(command)
		}
	}
	t.Fatalf("%s shows no command with %q: adapt the test to the file", file, words)
	return ""
}

// replace is like strings.ReplaceAll, but ends the test if there is nothing to replace.
func replace(t *testing.T, text, old, replacement string) string {
	t.Helper()
	wantText(t, text, old)
	return strings.ReplaceAll(text, old, replacement)
}

// wantText ends the test unless text contains want.
func wantText(t *testing.T, text, want string) {
	t.Helper()
	if !strings.Contains(text, want) {
		t.Fatalf("%q is missing from:\n%s", want, text)
	}
}

// messageHeading matches a heading that quotes a message. An ellipsis in it stands for any text.
var messageHeading = regexp.MustCompile("(?m)^#+ `(.+)`$")

// isExplained reports whether the page of log messages has a section on a message.
func isExplained(t *testing.T, message string) bool {
	t.Helper()
	for _, heading := range messageHeading.FindAllStringSubmatch(read(t, messagesPage), -1) {
		pattern := strings.ReplaceAll(regexp.QuoteMeta(heading[1]), "…", ".*")
		if regexp.MustCompile(pattern).MatchString(message) {
			return true
		}
	}
	return false
}
