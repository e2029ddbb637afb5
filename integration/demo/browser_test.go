//go:build long

package demo

import (
	"context"
	"io"
	"regexp"
	"strings"
	"sync"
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
	const maxLines = 1000
	out, cfg := make(lines, maxLines), Config{Binary: etcdDV(t), Load: time.Second, Stay: true, TLS: true, Keys: keys}
	ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
	var demo sync.WaitGroup
	defer demo.Wait()
	defer stop()
	demo.Go(func() {
		defer close(out)
		if err := Run(ctx, cfg, out); err != nil {
			t.Error(err)
		}
	})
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
		p.Wait(`document.querySelector(".node.down .name").textContent == "` + dead + `" && document.querySelector("h1").textContent == "` + next + ` is the leader"`)
		p.Wait(`document.querySelector(".election").textContent.startsWith("` + dead + ` → ` + next + `")`)
		p.Wait(`document.querySelector(".pill.good")`)
	}
	see()
	read(`(none lost)`)
	see()
	p.CheckLayout("demo")
}
