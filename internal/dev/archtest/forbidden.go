package archtest

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// forbidden maps a description to a pattern that must not occur in any text file. The patterns are
// split so that this file does not match them.
var forbidden = map[string]*regexp.Regexp{
	"a machine-specific path": regexp.MustCompile(`(^|[\s"'=(:` + "`" + `])/(work|root|home/[a-z]+)(/|\b)`),
	"a temporary path":        regexp.MustCompile(`(^|[\s"'=(` + "`" + `])/t` + `mp/[A-Za-z0-9]`),
	"a package registry host": regexp.MustCompile(
		`\b(proxy|sum)\.gola` + `ng\.org|regis` + `try\.npmjs|pypi\.o` + `rg`),
	"the name of an authoring tool": regexp.MustCompile(
		`(?i)\b(cla` + `ude|anthro` + `pic|chat` + `gpt|open` + `ai|copi` + `lot|language mod` + `el)\b`),
	"an unfinished-work marker": regexp.MustCompile(`\b(TO` + `DO|FIX` + `ME)\b`),
	"a merge conflict marker":   regexp.MustCompile(`(?m)^(<{7}|>{7}) `),
}

// ForbiddenText checks that no text file except go.sum matches a pattern in forbidden.
func ForbiddenText(t Tree) (faults []string, err error) {
	for _, f := range t.Files {
		if path.Base(f) == "go.sum" {
			continue
		}
		text, isText, err := t.text(f)
		if err != nil {
			return nil, err
		}
		if !isText {
			continue
		}

		for _, why := range slices.Sorted(maps.Keys(forbidden)) {
			if at := forbidden[why].FindStringIndex(text); at != nil {
				line := 1 + strings.Count(text[:at[0]], "\n")
				faults = append(faults, fault(f, "line %d contains %s: %q", line, why, text[at[0]:at[1]]))
			}
		}
	}
	return faults, nil
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
