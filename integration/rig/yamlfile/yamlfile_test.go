package yamlfile

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

const sample = `name: µ
claim: "Ünïcode comes first."
matrix:
  transport: [stock, dv]
  members: [3, 5]
  rtt: 500µs
timeline:
  - {at: 1s, fault: crash, target: leader}
  - {at: 2s, fault: crash, target: leader}
  - at: 3s
    fault: crash
    target: leader
  - {at: 4s, fault: crash, target: leader}
  - {at: 4500ms, fault: crash, target: leader}
duration: 5s
seeds: {count: 2}
`

// Each mistake is made in every line that allows it.
func TestMistakeGetsItsLineAndAdvice(t *testing.T) {
	const quotes = "single quotes"
	for _, tt := range []struct {
		name, old, new, advice string
		unquoted               bool
	}{
		{name: "tab", old: "  ", new: "\t", advice: "indent with spaces"},
		{name: "open list", old: "]", advice: quotes},
		{name: "open quote", old: `."`, advice: quotes},
		{name: "colon in text", old: `"Ünïcode comes first."`, new: "Question: is dv faster?", advice: quotes},
		{name: "quotes in text", old: `"Ünïcode comes first."`, new: `"dv" is faster`, advice: quotes},
		{name: "braces in text", old: "leader}", new: "${who}}", advice: quotes},
		{name: "indentation", old: "  members", new: "   members", advice: quotes},
		{name: "indentation", old: "  rtt", new: " rtt", advice: quotes},
		{name: "no space", old: "duration: ", new: "duration:", advice: quotes},
		{name: "open mapping", old: "}", advice: quotes},
		{name: "Windows-1252", old: "µ", new: "\xb5", advice: "UTF-8", unquoted: true},
		{name: "control character", old: ": ", new: ": \x01", advice: "plain text", unquoted: true},
		{name: "second document", old: "duration: 5s", new: "---", advice: "second document", unquoted: true},
	} {
		for _, newline := range []string{"\n", "\r\n"} {
			lines := strings.Split(sample, "\n")
			for i, line := range lines {
				if !strings.Contains(line, tt.old) {
					continue
				}

				edited := slices.Clone(lines)
				edited[i] = strings.Replace(line, tt.old, tt.new, 1)
				_, got := Parse([]byte(strings.Join(edited, newline)))
				if got == nil || got.Line != i+1 || !strings.Contains(got.Cause, tt.advice) {
					t.Errorf("%s in line %d: got %+v, want that line and %q", tt.name, i+1, got, tt.advice)
				} else if !tt.unquoted && !strings.Contains(got.Cause, strings.TrimSpace(edited[i])) {
					t.Errorf("%s in line %d: %q does not quote the line", tt.name, i+1, got.Cause)
				}
			}
		}
	}
}

func TestMistakeThatTheParserNoticesLateIsNotBlamedOnThatLine(t *testing.T) {
	_, got := Parse([]byte("a:\n  - {b: 1, c: 2\n  - {b: 1}\nd: 1\n"))
	if got == nil || !strings.Contains(got.Cause, "in or before the line `d: 1`") {
		t.Errorf("got %+v, want a mistake in or before the last line", got)
	}
}

func TestReadConvertsFilesWithByteOrderMarks(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f.yaml")
	for name, encode := range map[string]func(string) (string, error){
		"UTF-8":    unicode.UTF8BOM.NewEncoder().String,
		"UTF-16LE": unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String,
		"UTF-16BE": unicode.UTF16(unicode.BigEndian, unicode.UseBOM).NewEncoder().String,
	} {
		encoded, err := encode(sample)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(encoded), 0o644); err != nil {
			t.Fatal(err)
		}
		if text, err := Read(path); err != nil || string(text) != sample {
			t.Errorf("%s: Read() = %q, %v, want the sample", name, text, err)
		}
	}
}

func TestEndlessFileIsRefused(t *testing.T) {
	if _, err := Read("/dev/zero"); err == nil || !strings.Contains(err.Error(), "limit of 1 MiB") {
		t.Errorf("Read() = %v, want an error that states the limit", err)
	}
}

func TestNodesAreLimited(t *testing.T) {
	list := strings.Repeat("- x\n", MaxNodes-1)
	if _, mistake := Parse([]byte(list)); mistake != nil {
		t.Errorf("a file at the limit has the mistake %+v", mistake)
	}
	if _, mistake := Parse([]byte(list + "- x\n")); mistake == nil || !strings.Contains(mistake.Cause, "limit is 10000") {
		t.Errorf("got %+v, want a mistake that states the limit", mistake)
	}
}

func FuzzParse(f *testing.F) {
	for _, text := range []string{sample, "", "a: *b", "[", "a: \"\\q\"", "\ufeffa: [", "\xff\xfea\x00:\x00 \x00@\x00"} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if _, mistake := Parse(text); mistake != nil && (mistake.Line < 1 || mistake.Column < 1) {
			t.Errorf("the mistake %+v has no position", mistake)
		}
	})
}
