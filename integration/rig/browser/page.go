package browser

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	// timeout bounds each browser operation and each call of Wait.
	timeout = time.Minute
	// pollInterval is how often Wait evaluates its condition.
	pollInterval = 50 * time.Millisecond
)

// A Page is a browser tab. Its methods must be called from the test's goroutine.
type Page struct {
	tb          testing.TB
	ctx         context.Context // the chromedp context of the tab
	waitTimeout time.Duration
	nextMessage func() (chromedp.ConsoleMessage, error, bool)
	errors      []string // console errors that Errors has not yet returned
}

func findChromium() (string, error) {
	names := []string{"chromium", "chromium-browser", "google-chrome"}
	for _, name := range names {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("none of %v found in PATH", names)
}

// Start launches Chromium and returns an empty page of 1280 by 800 pixels. The browser is closed
// when the test finishes.
func Start(tb testing.TB) *Page {
	tb.Helper()
	var path string
	testenv.Require(tb, testenv.Requirement{Name: "Chromium", Probe: func() (err error) {
		path, err = findChromium()
		return err
	}})
	// Chromium leaves files in TMPDIR when it is killed. The path of tb.TempDir can be too long for
	// the Unix sockets that Chromium creates there.
	tmp, err := os.MkdirTemp("", "chromium")
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { os.RemoveAll(tmp) })
	ctx, cancel := chromedp.NewContext(context.Background(), chromedp.WithAllocatorOptions(
		chromedp.ExecPath(path), chromedp.Env("TMPDIR="+tmp), chromedp.StartTimeout(timeout), chromedp.DisableGPU,
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true),
	))
	tb.Cleanup(cancel)
	if err := chromedp.Do(ctx); err != nil {
		tb.Fatalf("start %s: %v", path, err)
	}
	next, stop := iter.Pull2(chromedp.Console(ctx))
	tb.Cleanup(stop)
	p := &Page{tb: tb, ctx: ctx, waitTimeout: timeout, nextMessage: next}
	p.Viewport(1280, 800)
	return p
}

// try runs an action with a timeout.
func try[T any](p *Page, action chromedp.Action[T]) (T, error) {
	ctx, cancel := context.WithTimeout(p.ctx, timeout)
	defer cancel()
	return chromedp.Run(ctx, action)
}

// must runs an action with a timeout and fails the test if the action fails.
func must[T any](p *Page, name string, action chromedp.Action[T]) T {
	p.tb.Helper()
	v, err := try(p, action)
	if err != nil {
		p.tb.Fatalf("%s: %v", name, err)
	}
	return v
}

// Navigate opens an http or file URL and waits until the page has loaded.
func (p *Page) Navigate(url string) {
	p.tb.Helper()
	must(p, "open "+url, chromedp.Navigate(url))
}

// Viewport sets the window size in CSS pixels and waits until the page has been laid out again.
func (p *Page) Viewport(width, height int) {
	p.tb.Helper()
	must(p, "set viewport", chromedp.EmulateViewport(int64(width), int64(height)))
	p.Eval(`new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))`, nil)
}

// ColorScheme sets the system's preferred color scheme, "light" or "dark".
func (p *Page) ColorScheme(scheme string) {
	p.tb.Helper()
	must(p, "set color scheme", chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
		_, err := chromedp.Call(ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
		})
		return err
	}))
}

// Eval evaluates a JavaScript expression and awaits its value if that is a promise. Unless result is
// nil, Eval decodes the value into result with json.Unmarshal.
func (p *Page) Eval(expression string, result any) {
	p.tb.Helper()
	value := must(p, expression, chromedp.Evaluate[[]byte](expression, chromedp.EvalAwaitPromise))
	if result == nil {
		return
	}
	if err := json.Unmarshal(value, result); err != nil {
		p.tb.Fatalf("%s: %v", expression, err)
	}
}

// Wait waits up to a minute for a JavaScript expression to become truthy. An expression that throws
// counts as false. Unlike chromedp.Poll, Wait continues across page navigations.
func (p *Page) Wait(expression string) {
	p.tb.Helper()
	tick := time.Tick(pollInterval)
	for deadline := time.Now().Add(p.waitTimeout); ; <-tick {
		ok, err := try(p, chromedp.Evaluate[bool]("!!("+expression+")"))
		if ok {
			return
		}
		if time.Now().After(deadline) {
			text, _ := try(p, chromedp.Evaluate[string]("document.body.innerText"))
			p.readConsole()
			p.tb.Fatalf("timed out after %v waiting for %s\nlast error: %v\nconsole errors: %q\npage text:\n%s",
				p.waitTimeout, expression, err, p.errors, text)
		}
	}
}

// Click waits until the first element that matches a CSS selector is visible and not covered by
// another element, scrolls the element into view, and clicks its center with the mouse.
func (p *Page) Click(selector string) {
	p.tb.Helper()
	center := fmt.Sprintf(`(() => {
		const e = document.querySelector(%q)
		e.scrollIntoView({block: "center", behavior: "instant"})
		const r = e.getClientRects()[0], x = r.x + r.width / 2, y = r.y + r.height / 2
		return e.contains(document.elementFromPoint(x, y)) && {x, y}
	})()`, selector)
	p.Wait(center)
	var at struct{ X, Y float64 }
	p.Eval(center, &at)
	must(p, "click "+selector, chromedp.Steps(chromedp.MouseEvent(chromedp.MouseMoved, at.X, at.Y), chromedp.MouseClickXY(at.X, at.Y)))
}

// Press types a key, such as "\t" or "\r", at the focused element.
func (p *Page) Press(key string) {
	p.tb.Helper()
	must(p, "press a key", chromedp.KeyEvent(key))
}

// Screenshot saves the full page as a PNG file, creating the file's directory if necessary.
func (p *Page) Screenshot(file string) {
	p.tb.Helper()
	const lossless = 100
	png := must(p, "take screenshot", chromedp.FullScreenshot(lossless))
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, png, 0o644)); err != nil {
		p.tb.Fatal(err)
	}
}

// CheckLayout takes screenshots in the dark and light themes at widths of 390 and 1280 pixels. It fails the
// test if the page overflows the window horizontally or the console has errors. Afterwards the page
// has the light theme and is 1280 pixels wide.
//
// The files have names like name-dark-390.png. They are saved in $RAFTDV_SCREENSHOTS, or in the
// test's artifact directory if that variable is empty.
func (p *Page) CheckLayout(name string) {
	p.tb.Helper()
	dir := cmp.Or(os.Getenv("RAFTDV_SCREENSHOTS"), p.tb.ArtifactDir())
	for _, width := range []int{390, 1280} {
		p.Viewport(width, 800)
		for _, scheme := range []string{"dark", "light"} {
			p.ColorScheme(scheme)
			p.Eval(`document.getAnimations().forEach(a => a.finish())`, nil)
			p.Screenshot(filepath.Join(dir, fmt.Sprintf("%s-%s-%d.png", name, scheme, width)))
		}
		var pageWidth int
		p.Eval(`document.documentElement.scrollWidth`, &pageWidth)
		if pageWidth > width {
			p.tb.Errorf("%s: the page is %d pixels wide, want at most %d", name, pageWidth, width)
		}
	}
	for _, e := range p.Errors() {
		p.tb.Errorf("%s: console error: %s", name, e)
	}
}

// Errors returns the console errors since the previous call. They include uncaught exceptions, calls
// of console.error, resources that failed to load, and content security policy violations.
func (p *Page) Errors() []string {
	p.tb.Helper()
	p.readConsole()
	errs := p.errors
	p.errors = nil
	return errs
}

// readConsole appends the console errors that have occurred so far to p.errors.
func (p *Page) readConsole() {
	p.tb.Helper()
	// Console messages arrive in order, so all earlier messages precede the marker.
	const marker = "end of console errors"
	p.Eval(fmt.Sprintf("console.debug(%q)", marker), nil)
	for {
		switch m, err, ok := p.nextMessage(); {
		case err != nil || !ok:
			p.tb.Fatalf("read console: %v", err)
		case m.Text == marker:
			return
		case m.Type == chromedp.ConsoleError || m.IsException():
			p.errors = append(p.errors, m.Text+" "+m.URL)
		}
	}
}
