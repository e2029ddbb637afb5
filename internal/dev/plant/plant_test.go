package plant

import (
	"os"
	"strings"
	"testing"
)

const sample = `package sample

import "testing"

func TestSum(t *testing.T) { t.Fatal("the sum is", 1+2) }
`

// enterSampleModule changes to the directory of a new module that contains sample_test.go.
func enterSampleModule(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{"go.mod": "module sample\n", "sample_test.go": sample} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestEditsApplyInOrderAndLeaveSourceUnchanged(t *testing.T) {
	enterSampleModule(t)
	out := GoTest(t, []Edit{
		{File: "sample_test.go", New: strings.Replace(sample, "sum", "total", 1)},
		{File: "sample_test.go", Old: "1", New: "10"},
		{File: "./sample_test.go", Old: "2", New: "20"},
	})
	if !strings.Contains(out, "the total is 30") {
		t.Errorf("the test did not run with all edits:\n%s", out)
	}

	if source, err := os.ReadFile("sample_test.go"); string(source) != sample {
		t.Errorf("the source has changed to %q (error %v)", source, err)
	}
}

func TestEditThatDoesNotMatchExactlyOnceIsRefused(t *testing.T) {
	enterSampleModule(t)
	for want, e := range map[string]Edit{
		"0 times":    {File: "sample_test.go", Old: "product"},
		"2 times":    {File: "sample_test.go", Old: "testing"},
		"missing.go": {File: "missing.go", New: sample},
	} {
		_, err := writeOverlay(t.TempDir(), []Edit{e})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("edit %+v: got error %v, want one that contains %q", e, err, want)
		}
	}
}
