//go:build long

package browser

import (
	"fmt"
	"image/png"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
)

const page = `<!doctype html><body style="margin:0; height:2000px">
<button id="far" style="margin-top:1500px" onclick="console.error('clicked'); missing()">far</button>
<button id="hidden" hidden>hidden</button><img src="gone.png">`

func open(t *testing.T) *Page {
	file := filepath.Join(t.TempDir(), "page.html")
	if err := os.WriteFile(file, []byte(page), 0o600); err != nil {
		t.Fatal(err)
	}
	p := Start(t)
	p.Navigate("file://" + file)
	return p
}

func TestBrowserClicksAndReportsConsoleErrors(t *testing.T) {
	p := open(t)
	p.Viewport(390, 800)
	p.ColorScheme("dark")
	p.Wait(`matchMedia("(prefers-color-scheme: dark) and (width: 390px)").matches`)
	p.Click("#far")
	errs := strings.Join(p.Errors(), "\n")
	for _, want := range []string{"gone.png", "clicked", "missing is not defined"} {
		if !strings.Contains(errs, want) {
			t.Errorf("console errors do not contain %q:\n%s", want, errs)
		}
	}
	file := filepath.Join(t.TempDir(), "new", "page.png")
	p.Screenshot(file)
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if c, err := png.DecodeConfig(f); err != nil || c.Width != 390 || c.Height != 2000 {
		t.Errorf("screenshot is %dx%d (error %v), want 390x2000", c.Width, c.Height, err)
	}
}

// A failureRecorder is a testing.TB that records the first failure without failing the test.
type failureRecorder struct {
	testing.TB
	message chan string
}

func (f failureRecorder) Fatalf(format string, args ...any) {
	f.message <- fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func (f failureRecorder) Errorf(format string, args ...any) { f.Fatalf(format, args...) }

func TestBrowserFailsTheTestOnPageErrors(t *testing.T) {
	t.Setenv("RAFTDV_SCREENSHOTS", "")
	p := open(t)
	f := failureRecorder{t, make(chan string, 2)}
	p.tb, p.waitTimeout = f, 200*time.Millisecond
	for want, do := range map[string]func(){
		"1 == 2":          func() { p.Wait("1 == 2") },
		"gone.png":        func() { p.Eval(`document.body.style.width = ""`, nil); p.CheckLayout("broken") },
		"500 pixels wide": func() { p.Eval(`document.body.style.width = "500px"`, nil); p.CheckLayout("wide") },
		"#hidden":         func() { p.Click("#hidden") },
		"ReferenceError":  func() { p.Eval("missing()", nil) },
	} {
		go func() { do(); f.message <- "no failure" }()
		if got := <-f.message; !strings.Contains(got, want) {
			t.Errorf("failure = %q, want it to contain %q", got, want)
		}
	}
}
