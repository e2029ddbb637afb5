package archtest

import (
	"strings"
	"testing"
)

const goodInvariants = "- F, P: `fabric`, `raftdv`\n\n| F1 | Frames arrive in order. |\n"

func TestReusedInvariantNameIsDetected(t *testing.T) {
	for name, tc := range map[string]struct{ file, text, want string }{
		"letter with two subjects": {invariantsPage, goodInvariants + "- P: `ordered`\n", "the letter P twice"},
		"letter without a subject": {invariantsPage, goodInvariants + "| Z1 | Other. |\n", "Z1 is not assigned"},
		"listed twice":             {invariantsPage, goodInvariants + "| F1 | Other. |\n", "F1 is already stated"},
		"stated by two packages":   {"raftdv/doc.go", "//   - F1. Other.\n", "already stated in fabric/doc.go"},
		"foreign package":          {"ordered/doc.go", "//   - F2: Other.\n", "F2 is not assigned"},
		"foreign document":         {"docs/other.md", "- **F1. Other.**\n", "F1 is not assigned"},
	} {
		t.Run(name, func(t *testing.T) {
			files := map[string]string{
				invariantsPage:  goodInvariants,
				"fabric/doc.go": "//   - F1: Frames arrive in order.\n",
			}
			files[tc.file] = tc.text

			faults, err := InvariantNames(load(t, files))
			if err != nil || len(faults) != 1 || !strings.Contains(faults[0], tc.want) {
				t.Errorf("got %q and %v, want one fault with %q", faults, err, tc.want)
			}
		})
	}
}
