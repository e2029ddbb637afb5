package archtest

import (
	"path"
	"regexp"
	"strings"
)

// invariantsPage lists the invariants, and assigns each letter of their names to a subject.
const invariantsPage = "docs/contributing/invariants.md"

var (
	// letterRow matches the letters of a subject and the places that may state its invariants.
	letterRow = regexp.MustCompile(`(?m)^- ([A-Z](?:, [A-Z])*): (.*)$`)
	// statedInvariant matches a name that begins a list item in a comment, a table row, or a
	// paragraph or list item in bold.
	statedInvariant = regexp.MustCompile(`(?m)^(?:\s*//\s+- |\| |(?:- )?\*\*)([A-Z]\d+)(?:[:.]| \|)`)
)

// InvariantNames checks that no name is given to two invariants. It cannot compare meanings, so it
// requires that each letter has one subject, that only the places listed for that subject state
// invariants with the letter, and that a name is stated once per document and once in all the code.
func InvariantNames(t Tree) (faults []string, err error) {
	page, err := t.read(invariantsPage)
	if err != nil {
		return nil, err
	}

	places := map[string]string{} // by letter
	for _, row := range letterRow.FindAllStringSubmatch(string(page), -1) {
		for letter := range strings.SplitSeq(row[1], ", ") {
			if places[letter] != "" {
				faults = append(faults, fault(invariantsPage, "assigns the letter %s twice", letter))
			}
			places[letter] += row[2] + "`" + invariantsPage + "`"
		}
	}

	statedInCode := map[string]string{} // the file, by name
	for _, f := range t.Files {
		place := f
		stated := map[string]string{}
		if path.Ext(f) == ".go" {
			place = path.Dir(f)
			stated = statedInCode
		} else if path.Ext(f) != ".md" {
			continue
		}

		text, err := t.read(f)
		if err != nil {
			return nil, err
		}
		for _, match := range statedInvariant.FindAllStringSubmatch(string(text), -1) {
			name := match[1]
			switch {
			case stated[name] != "":
				faults = append(faults, fault(f, "%s is already stated in %s", name, stated[name]))
			case !strings.Contains(places[name[:1]], "`"+place+"`"):
				faults = append(faults, fault(f, "the letter of %s is not assigned to it in %s", name, invariantsPage))
			}
			stated[name] = f
		}
	}
	return faults, nil
}
