package golden

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

type fake struct {
	testing.TB
	errors string
}

func (f *fake) Helper()                   {}
func (f *fake) Errorf(s string, a ...any) { f.errors += fmt.Sprintf(s, a...) }

func TestCompareReportsFirstDifference(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte("a\nb\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for got, want := range map[string]string{"a\nb\n": "", "a\nc\n": "line 2\nwant b\ngot  c", "a\nb\n\n": "4 lines, want 3"} {
		f := &fake{TB: t}
		if Compare(f, path, got); !strings.Contains(f.errors, want) || want == "" && f.errors != "" {
			t.Errorf("Compare(%q) reported %q, want %q", got, f.errors, want)
		}
	}
	if b, err := os.ReadFile(path); err != nil || string(b) != "a\nb\n" {
		t.Errorf("Compare modified the golden file: %q, %v", b, err)
	}
}
