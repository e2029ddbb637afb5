package archtest

import "regexp"

var mainModuleDirective = regexp.MustCompile(`(?m)^\s*(exclude|replace)[\s(]`)

// Installable checks that the root go.mod has no exclude or replace directive, because
// "go install path@version" rejects modules that have one.
func Installable(t Tree) (faults []string, err error) {
	text, err := t.read("go.mod")
	for _, m := range mainModuleDirective.FindAllSubmatch(text, -1) {
		faults = append(faults, fault("go.mod", "has the directive %s, which breaks go install", m[1]))
	}
	return faults, err
}
