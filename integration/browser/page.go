package browser

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// pollEvery is the pause between two looks at a condition.
const pollEvery = 50 * time.Millisecond

// A Page is the one page of a browser.
type Page struct {
	tb       testing.TB
	patience time.Duration // of Wait
	log      string        // file with the browser's output
	to, from *os.File
	reader   *bufio.Reader
	session  string
	calls    int
	errors   []string
}

// Navigate opens a URL (http or file), and returns when it is loaded.
func (p *Page) Navigate(url string) {
	p.tb.Helper()
	var r struct{ ErrorText string }
	if p.call("Page.navigate", object{"url": url}, &r); r.ErrorText != "" {
		p.tb.Fatalf("open %s: %s", url, r.ErrorText)
	}
	p.Wait(`document.readyState == "complete"`)
}

// Viewport sets the size of the window, in CSS pixels.
func (p *Page) Viewport(width, height int) {
	p.tb.Helper()
	p.call("Emulation.setDeviceMetricsOverride", object{"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false}, nil)
	p.Eval(`new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))`, nil) // the page has heard of it
}

// ColorScheme sets what the system prefers: "light" or "dark".
func (p *Page) ColorScheme(scheme string) {
	p.tb.Helper()
	p.call("Emulation.setEmulatedMedia", object{"features": []object{{"name": "prefers-color-scheme", "value": scheme}}}, nil)
}

// Eval evaluates a JavaScript expression, waits for it if it is a promise, and stores its value as json.Unmarshal does. result
// may be nil.
func (p *Page) Eval(expression string, result any) {
	p.tb.Helper()
	if err := p.eval(expression, result); err != nil {
		p.tb.Fatalf("%s: %v", expression, err)
	}
}

func (p *Page) eval(expression string, result any) error {
	var r struct {
		Result           remote
		ExceptionDetails *exception
	}
	switch err := p.try("Runtime.evaluate", object{"expression": expression, "returnByValue": true, "awaitPromise": true}, &r); {
	case err != nil:
		return err
	case r.ExceptionDetails != nil:
		return errors.New(r.ExceptionDetails.Exception.Description)
	case result == nil:
		return nil
	}
	return json.Unmarshal(r.Result.Value, result)
}

// Wait returns when a JavaScript expression is truthy, within a minute. One that throws is not so yet.
func (p *Page) Wait(expression string) {
	p.tb.Helper()
	t := time.NewTicker(pollEvery)
	defer t.Stop()
	for deadline := time.Now().Add(p.patience); ; <-t.C {
		var is bool
		err := p.eval("!!("+expression+")", &is)
		if is {
			return
		}
		if time.Now().After(deadline) {
			var text string
			p.eval("document.body.innerText", &text)
			p.tb.Fatalf("not within %v: %s\nerrors: %v %q\nthe page says:\n%s", p.patience, expression, err, p.errors, text)
		}
	}
}

// Click waits for the first element of a CSS selector, scrolls to it, and clicks on its middle with the mouse. An element that is
// hidden or covered is waited for as well.
func (p *Page) Click(selector string) {
	p.tb.Helper()
	aim := fmt.Sprintf(`(() => {
		const e = document.querySelector(%q)
		e.scrollIntoView({block: "center", behavior: "instant"})
		const r = e.getClientRects()[0], x = r.x + r.width / 2, y = r.y + r.height / 2
		return e.contains(document.elementFromPoint(x, y)) && {x, y}
	})()`, selector)
	p.Wait(aim)
	var at struct{ X, Y float64 }
	p.Eval(aim, &at)
	for _, what := range []string{"mouseMoved", "mousePressed", "mouseReleased"} {
		p.call("Input.dispatchMouseEvent", object{"type": what, "x": at.X, "y": at.Y, "button": "left", "clickCount": 1}, nil)
	}
}

// Screenshot writes the whole page, also what is below the window, to a PNG file, and makes its folder.
func (p *Page) Screenshot(file string) {
	p.tb.Helper()
	var size struct{ Width, Height, Whole int }
	p.Eval(`({width: innerWidth, height: innerHeight, whole: document.documentElement.scrollHeight})`, &size)
	p.Viewport(size.Width, size.Whole)
	var r struct{ Data []byte }
	p.call("Page.captureScreenshot", nil, &r)
	p.Viewport(size.Width, size.Height)
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, r.Data, 0o644)); err != nil {
		p.tb.Fatal(err)
	}
}

// Look takes screenshots in both themes at 1280 and 390 pixels, and fails if the page is wider than its window or the console
// has errors. The files are named like name-dark-390.png, in the folder that RAFTDV_SCREENSHOTS names, or else among the test's
// artifacts. It leaves the page light and wide.
func (p *Page) Look(name string) {
	p.tb.Helper()
	dir := cmp.Or(os.Getenv("RAFTDV_SCREENSHOTS"), p.tb.ArtifactDir())
	for _, width := range []int{390, 1280} {
		p.Viewport(width, 800)
		for _, scheme := range []string{"dark", "light"} {
			p.ColorScheme(scheme)
			p.Eval(`document.getAnimations().forEach(a => a.finish())`, nil)
			p.Screenshot(filepath.Join(dir, fmt.Sprintf("%s-%s-%d.png", name, scheme, width)))
		}
		var needed int
		if p.Eval(`document.documentElement.scrollWidth`, &needed); needed > width {
			p.tb.Errorf("%s: the page is %d pixels wide in a window of %d", name, needed, width)
		}
	}
	for _, e := range p.Errors() {
		p.tb.Errorf("%s: the console says: %s", name, e)
	}
}

// Errors returns what the console has shown as errors since the last call: exceptions, console.error, files that could not be
// loaded, and what the content security policy refused.
func (p *Page) Errors() []string {
	p.tb.Helper()
	p.Eval("0", nil) // events are read on the way to an answer
	all := p.errors
	p.errors = nil
	return all
}
