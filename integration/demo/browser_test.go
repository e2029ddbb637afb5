//go:build long

package demo

import (
	"context"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/browser"
)

// lines is an io.Writer that sends each write to the channel.
type lines chan string

func (l lines) Write(p []byte) (int, error) {
	l <- string(p)
	return len(p), nil
}

// This test acts as a user who opens the dashboard, and presses Enter twice to watch failovers.
func TestBrowserShowsDemoFailover(t *testing.T) {
	p := browser.Start(t)
	keys, keyboard := io.Pipe()
	defer keyboard.Close()

	// The demo waits until its output is read, so a member stays down until even a slow browser shows that.
	out := make(lines)
	cfg := Config{Binary: etcdDV(t), Load: time.Second, Stay: true, TLS: true, Keys: keys}
	ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
	defer func() {
		stop()
		for range out {
		}
	}()
	go func() {
		defer close(out)
		if err := Run(ctx, cfg, out); err != nil {
			t.Error(err)
		}
	}()

	read := func(pattern string) string {
		for line := range out {
			t.Output().Write([]byte(line))
			if m := regexp.MustCompile(pattern).FindStringSubmatch(line); m != nil {
				return m[1]
			}
		}
		t.Fatalf("the demo printed nothing that matches %s", pattern)
		return ""
	}
	p.Navigate(read(`dashboard is at (http\S+)`))
	p.Wait(`document.querySelector(".pill.good")`)
	see := func() {
		io.WriteString(keyboard, "\n")
		next, dead, _ := strings.Cut(read(`(\w+ replaced \w+)`), " replaced ")
		p.Wait(`document.querySelector(".node.down .name").textContent == "` + dead + `"`)
		p.Wait(`document.querySelector(".election").textContent.startsWith("` + dead + ` → ` + next + `")`)
		read(`(none lost)`)
		p.Wait(`document.querySelector("h1").textContent == "` + next + ` is the leader"`)
		p.Wait(`document.querySelector(".pill.good")`)
	}
	see()
	see()
	p.CheckLayout("demo")
}
