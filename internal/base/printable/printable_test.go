package printable

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestLineEscapesWhatTerminalsObey(t *testing.T) {
	for text, want := range map[string]string{
		`m1 ↔ "é" \`:     `m1 ↔ "é" \`,
		"\x1b]0;title\a": `\u001b]0;title\u0007`,
		"a\r\n\tb":       `a\u000d\u000a\u0009b`,
		"\u009b2J\u202e": `\u009b2J\u202e`,
		"\x9b2J":         "\ufffd2J",
	} {
		if got := Line(text); got != want {
			t.Errorf("Line(%q) = %q, want %q", text, got, want)
		}
	}
}

func TestWriterKeepsLayoutAndMeaningOfJSON(t *testing.T) {
	const name = "\x7f\u009b\U000e0041"
	var out strings.Builder
	encoder := json.NewEncoder(Writer{To: &out})
	encoder.SetIndent("", "\t")
	if err := encoder.Encode([]string{name}); err != nil {
		t.Fatal(err)
	}

	if want := "[\n\t" + `"\u007f\u009b\udb40\udc41"` + "\n]\n"; out.String() != want {
		t.Errorf("wrote %q, want %q", out.String(), want)
	}
	var names []string
	if err := json.Unmarshal([]byte(out.String()), &names); err != nil || names[0] != name {
		t.Errorf("decoded %q with the error %v, want %q", names, err, name)
	}
}
