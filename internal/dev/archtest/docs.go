package archtest

import (
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// named matches a path in backquotes.
var named = regexp.MustCompile("`(\\w+/[\\w./-]+)`")

// imports returns each package's imports from this repository, ignoring test files.
func (t Tree) imports() (map[string][]string, error) {
	all := map[string][]string{}
	for _, f := range t.GoFiles() {
		if strings.HasSuffix(f, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(t.Root, filepath.FromSlash(f)), nil, parser.ImportsOnly)
		if err != nil {
			return nil, err
		}
		dir := path.Dir(f)
		all[dir] = append(all[dir], []string(nil)...)
		for _, spec := range file.Imports {
			imported, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return nil, err
			}
			if ours, ok := strings.CutPrefix(imported, module+"/"); ok && !slices.Contains(all[dir], ours) {
				all[dir] = append(all[dir], ours)
			}
		}
	}
	return all, nil
}

// Paths checks that the repository paths mentioned in Markdown files exist.
func Paths(t Tree) (faults []string, err error) {
	for _, f := range t.Files {
		if path.Ext(f) != ".md" {
			continue
		}
		page, err := t.read(f)
		if err != nil {
			return nil, err
		}
		for _, m := range named.FindAllStringSubmatch(string(page), -1) {
			dir, _, _ := strings.Cut(m[1], "/")
			_, ours := top[dir]
			matches := func(f string) bool { return within(f, strings.TrimSuffix(m[1], "/")) }
			if ours && !slices.ContainsFunc(t.Files, matches) {
				faults = append(faults, fault(f, "%s does not exist", m[1]))
			}
		}
	}
	return faults, nil
}
