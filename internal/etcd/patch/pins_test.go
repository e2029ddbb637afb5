package patch

import (
	"errors"
	"go/ast"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func mustReadSource(t *testing.T, trees map[string]fs.FS) source {
	t.Helper()
	s, err := readSource(trees)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestReviewCoversExactlyThePins(t *testing.T) {
	modules := etcdModules(t)
	want := parseReview(formatReview(modules, mustReadSource(t, treesOf(modules))))
	got := parseReview(reviewText)

	// A release in which no pinned declaration has changed needs no review.
	for _, path := range modulePaths {
		want[path] = got[path]
	}
	if !maps.Equal(got, want) {
		t.Error("pins.txt is outdated: run go run ./cmd/etcd-dv-patch, review what it prints, and repeat it with -accept-pins")
	}
}

func TestEveryPinIsDocumented(t *testing.T) {
	for _, p := range pins {
		if p.hooks == "" || p.decls == "" || !strings.HasSuffix(p.reason, ".") {
			t.Errorf("the pin of %q needs hooks, declarations and a sentence that gives its reason", p.decls)
		}
		if _, err := os.Stat(filepath.Join(root(t), p.ours)); err != nil || p.ours == "" {
			t.Errorf("the pin of %q names the counterpart %q, which does not exist", p.decls, p.ours)
		}
		for name := range strings.FieldsSeq(p.hooks) {
			if !slices.ContainsFunc(hooks, func(h hook) bool { return h.name == name }) {
				t.Errorf("the pin of %q names the hook %s, which does not exist", p.decls, name)
			}
		}
	}
}

// transparentHooks lists the hooks that look as if they replaced code, but always run etcd's own and assume nothing of it.
var transparentHooks = []string{
	"client-listener",  // wraps a net.Listener
	"grpc-warnings",    // calls NewLoggerV2 with a wrapped writer
	"lease-checkpoint", // adds a condition to ensureLeadership
	"peer-handler",     // passes the result of newPeerHandler on
	"publish",          // calls raftRequest with a derived context
	"shutdown-peers",   // calls close with an earlier deadline
	"token",            // calls NewTokenProvider with a derived function
}

var (
	jump       = regexp.MustCompile(`\b(return|break|continue|goto)\b`)
	assignment = regexp.MustCompile(`[^:=!<>]=[^=]`)
)

// neededPin reports whether h can replace or skip code. If so, it returns the last part of the name that must be
// pinned, or "" if any declaration will do.
func neededPin(h hook) (name string, needed bool) {
	var stmt string
	switch e := h.edit.(type) {
	case addField, addMethod:
		return "", false
	case redirect:
		return lastName(e.call), true
	case insertBefore:
		stmt = e.stmt
	case insertBeforeIf:
		stmt = e.stmt
	case insertAfter:
		stmt = e.stmt
	default:
		return "", true
	}

	if jump.MatchString(stmt) {
		return lastName(h.in), true
	}
	return "", assignment.MatchString(stmt)
}

func lastName(name string) string { return name[strings.LastIndex(name, ".")+1:] }

// unpinned returns the names of the hooks that lack the pin that they need.
func unpinned(hooks []hook, pins []pin) (names []string) {
	for _, h := range hooks {
		name, needed := neededPin(h)
		isNeeded := func(t target) bool { return name == "" || lastName(t.name) == name }
		covers := func(p pin) bool {
			return slices.Contains(strings.Fields(p.hooks), h.name) && slices.ContainsFunc(p.targets(), isNeeded)
		}
		if needed && !slices.ContainsFunc(pins, covers) {
			names = append(names, h.name)
		}
	}
	return slices.Sorted(slices.Values(names))
}

func TestHookThatReplacesCodeHasPin(t *testing.T) {
	if got := unpinned(hooks, pins); !slices.Equal(got, transparentHooks) {
		t.Errorf("the hooks without a pin of the function that they replace or leave early are %q, want only %q: "+
			"add a pin to pins_*.go", got, transparentHooks)
	}
}

func TestMissingPinIsDetected(t *testing.T) {
	for _, tc := range []struct {
		edit edit
		// pinned is a declaration whose pin suffices, and other is one whose pin does not.
		pinned, other string
	}{
		{redirect{call: "s.check", to: "s.dvCheck"}, "Server.check", "Server.serve"},
		{insertBefore{stmt: "if s.dvDone() {\nreturn\n}"}, "Server.serve", "Server.check"},
		{insertBeforeIf{stmt: "break"}, "Server.serve", ""},
		{insertAfter{stmt: "s.lessor = dvWrap(s.lessor)"}, "Lessor", ""},
		{wrapResult{}, "Server.Lock", ""},
		{wrapLiteral{}, "Transport.Send", ""},
	} {
		planted := []hook{{name: "planted", in: "Server.serve", edit: tc.edit}}
		if unpinned(planted, []pin{{hooks: "planted", decls: tc.other}, {hooks: "another", decls: tc.pinned}}) == nil {
			t.Errorf("%#v passes without a pin of %s", tc.edit, tc.pinned)
		}
		if unpinned(planted, []pin{{hooks: "planted", decls: tc.pinned}}) != nil {
			t.Errorf("%#v fails with a pin of %s", tc.edit, tc.pinned)
		}
	}
}

// editPinnedFiles returns the files that hold the declarations of s in memory. It inserts the text that change returns
// for each of their declarations, pinned or not.
func editPinnedFiles(t *testing.T, trees map[string]fs.FS, s source, change func(target, ast.Node) splice) map[string]fs.FS {
	t.Helper()
	edited := map[string]fs.FS{}
	for module, tree := range trees {
		files := fstest.MapFS{}
		edited[module] = files
		for pinned, d := range s {
			if pinned.module != module || files[d.file] != nil {
				continue
			}
			f, err := parseFile(tree, d.file)
			if err != nil {
				t.Fatal(err)
			}

			text := f.text
			for name, n := range f.declarations {
				if c := change(target{module: module, pkg: pinned.pkg, name: name}, n); c.text != "" {
					at := int(c.pos-f.syntax.FileStart) + len(text) - len(f.text)
					text = slices.Concat(text[:at], []byte(c.text), text[at:])
				}
			}
			files[d.file] = &fstest.MapFile{Data: text}
		}
	}
	return edited
}

// plant returns a change to a declaration that mentions the word "planted".
func plant(n ast.Node) splice {
	switch n := n.(type) {
	case *ast.FuncDecl:
		return insertAt(n.Body.Rbrace, "; planted()\n")
	case *ast.TypeSpec:
		return insertAt(n.Type.Pos(), "[planted]")
	case *ast.ValueSpec:
		if len(n.Values) > 0 {
			return insertAt(n.End(), " + planted")
		}
	}
	return splice{}
}

func TestChangeInEveryPinnedDeclarationIsReported(t *testing.T) {
	modules := etcdModules(t)
	trees := treesOf(modules)
	original := mustReadSource(t, trees)
	reviewed := parseReview(formatReview(modules, original))

	changed := editPinnedFiles(t, trees, original, func(_ target, n ast.Node) splice { return plant(n) })
	report := reviewed.report(mustReadSource(t, changed), func(path, _ string) (fs.FS, error) { return trees[path], nil })

	plantedLine := regexp.MustCompile(`(?m)^  \+.*planted`)
	for _, p := range pins {
		for _, target := range p.targets() {
			_, part, _ := strings.Cut(report, "\n"+target.String()+" has changed in "+original[target].file+".\n")
			part, _, _ = strings.Cut(part, "\n\n")
			if !strings.Contains(part, p.ours) || !strings.Contains(part, p.reason) || !plantedLine.MatchString(part) {
				t.Errorf("the report on %v lacks its counterpart %s, its reason or the change:\n%s", target, p.ours, part)
			}
		}
	}
}

func TestCommentsAndOtherDeclarationsMayChange(t *testing.T) {
	modules := etcdModules(t)
	trees := treesOf(modules)
	original := mustReadSource(t, trees)

	changed := editPinnedFiles(t, trees, original, func(t target, n ast.Node) splice {
		if _, pinned := original[t]; !pinned {
			return plant(n)
		}
		if f, ok := n.(*ast.FuncDecl); ok {
			return insertAt(f.Body.Lbrace+1, " // A comment.\n\n")
		}
		return splice{}
	})
	if got := parseReview(formatReview(modules, original)).differences(mustReadSource(t, changed)); len(got) > 0 {
		t.Errorf("these declarations count as changed: %v", got)
	}
}

func TestDigestDependsOnlyOnSyntax(t *testing.T) {
	const text = `func f(a, b int) { g(a, []int{b}); for ; a < b; {}; h("x y") }`
	digest := declaration{text: text}.digest()

	// This fails if the version of Go, or a change to digest, invalidates pins.txt.
	if want := "7be0dd08f2144fb173d4b32fcfa35e0f"; digest != want {
		t.Errorf("digest = %s, want %s", digest, want)
	}

	const spread = "func f(\na, // first\nb int,\n) {\n/* now */ g(a,\n[]int{\nb,\n},\n)\n\nfor ; a<b; {\n}\nh(\"x y\")\n}\n"
	if got := (declaration{text: spread}).digest(); got != digest {
		t.Errorf("with comments and line breaks, digest = %s, want %s", got, digest)
	}

	for _, c := range [][2]string{
		{"a < b", "a <= b"},
		{"x y", "x  y"},
		{"g(a,", "g(b,"},
		{"[]int{b})", "[]int{b}...)"},
		{"; a < b; {", "a < b;; {"},
		{`{}; h("x y")`, `{ h("x y") }`},
	} {
		if changed := strings.Replace(text, c[0], c[1], 1); (declaration{text: changed}).digest() == digest {
			t.Errorf("%s has the digest of %s", changed, text)
		}
	}
}

func TestReportSaysWhatItCannotShow(t *testing.T) {
	check := target{module: serverModule, pkg: "etcdserver", name: "EtcdServer.checkLeaseRenew"}
	gone := target{module: serverModule, pkg: "etcdserver", name: "EtcdServer.LeaseRenew"}
	added := target{module: serverModule, pkg: "etcdserver", name: "raftConfig"}
	reviewed := review{serverModule: "v3.7.1", check.String(): "1234", gone.String(): "5678"}
	current := source{check: {file: "a.go", text: "func now() {}\n"}, gone: {}, added: {file: "b.go", text: "func b() {}\n"}}

	offline := reviewed.report(current, func(string, string) (fs.FS, error) { return nil, errors.New("no network") })
	for _, want := range []string{
		check.String() + " has changed in a.go",
		"internal/etcd/leases/permission.go",
		gone.String() + " is missing",
		added.String() + " in b.go has a new pin",
		serverModule + "@v3.7.1: no network",
	} {
		if !strings.Contains(offline, want) {
			t.Errorf("the report lacks %q:\n%s", want, offline)
		}
	}

	// A diff from anything but the reviewed source could hide a change.
	other := fstest.MapFS{"etcdserver/a.go": {Data: []byte("package p\nfunc (s *EtcdServer) checkLeaseRenew() {}")}}
	if got := reviewed.report(current, func(string, string) (fs.FS, error) { return other, nil }); strings.Contains(got, "@@") {
		t.Errorf("the report has a diff from a source that was not reviewed:\n%s", got)
	}

	if err := current.complete(); err == nil || !strings.Contains(err.Error(), gone.String()) {
		t.Errorf("complete() = %v, want an error that names %v", err, gone)
	}
}
