package browser

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/testenv"
)

// timeout bounds a call, and the wait for a condition.
const timeout = time.Minute

// programs are the names that Chromium has on PATH.
var programs = []string{"chromium", "chromium-browser", "google-chrome"}

func find() (string, error) {
	for _, name := range programs {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("none of %v is on PATH", programs)
}

// Start starts a browser with one empty page, 1280 by 800 pixels. It ends with the test.
func Start(tb testing.TB) *Page {
	tb.Helper()
	var path string
	testenv.Require(tb, testenv.Requirement{Name: "Chromium", Probe: func() (err error) { path, err = find(); return err }})
	p := &Page{tb: tb, patience: timeout}
	if err := p.launch(path); err != nil {
		tb.Fatalf("start %s: %v", path, err)
	}
	var target struct{ TargetID string }
	p.call("Target.createTarget", object{"url": "about:blank"}, &target)
	var attached struct{ SessionID string }
	p.call("Target.attachToTarget", object{"targetId": target.TargetID, "flatten": true}, &attached)
	p.session = attached.SessionID
	p.call("Runtime.enable", nil, nil)
	p.call("Log.enable", nil, nil)
	p.Viewport(1280, 800)
	return p
}

func (p *Page) launch(path string) error {
	dir, err := os.MkdirTemp("", "chromium") // a test's own folder may be too long for the sockets in it
	if err != nil {
		return err
	}
	p.tb.Cleanup(func() { os.RemoveAll(dir) })
	p.log = filepath.Join(dir, "log")
	log, err1 := os.Create(p.log)
	theirIn, to, err2 := os.Pipe()
	from, theirOut, err3 := os.Pipe()
	defer func() { log.Close(); theirIn.Close(); theirOut.Close() }()
	p.tb.Cleanup(func() { to.Close(); from.Close() })
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	cmd := exec.Command(path, "--headless", "--remote-debugging-pipe", "--user-data-dir="+dir, "--no-first-run", "--hide-scrollbars",
		"--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync")
	if os.Geteuid() == 0 { // it does not start as root otherwise
		cmd.Args = append(cmd.Args, "--no-sandbox")
	}
	cmd.Env, cmd.Stderr, cmd.ExtraFiles = append(os.Environ(), "TMPDIR="+dir), log, []*os.File{theirIn, theirOut}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	p.tb.Cleanup(func() { // if the test is killed instead, the end of the pipe ends the browser
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		cmd.Wait()
	})
	p.to, p.from, p.reader = to, from, bufio.NewReader(from)
	return nil
}

type object = map[string]any

// A message is an answer, which has an ID, or an event.
type message struct {
	ID     int
	Result json.RawMessage
	Error  *struct{ Message string }
	Method string
	Params struct {
		Type             string
		Args             []remote
		ExceptionDetails *exception
		Entry            struct{ Level, Text, URL string }
	}
}

type remote struct {
	Value       json.RawMessage
	Description string
}

type exception struct{ Exception remote }

func (p *Page) call(method string, params object, result any) {
	p.tb.Helper()
	if err := p.try(method, params, result); err != nil {
		log, _ := os.ReadFile(p.log)
		p.tb.Fatalf("Chromium: %s: %v\n%s", method, err, log)
	}
}

// try sends a command, and reads until its answer. Messages end with a zero byte.
func (p *Page) try(method string, params object, result any) error {
	p.calls++
	command := object{"id": p.calls, "method": method, "params": params}
	if p.session != "" {
		command["sessionId"] = p.session
	}
	b, err := json.Marshal(command)
	if err != nil {
		return err
	}
	deadline := time.Now().Add(timeout)
	if err := errors.Join(p.to.SetDeadline(deadline), p.from.SetDeadline(deadline)); err != nil {
		return err
	}
	if _, err := p.to.Write(append(b, 0)); err != nil {
		return err
	}
	for {
		if b, err = p.reader.ReadBytes(0); err != nil {
			return err
		}
		var m message
		if err := json.Unmarshal(b[:len(b)-1], &m); err != nil {
			return err
		}
		switch {
		case m.ID != p.calls:
			p.note(&m)
		case m.Error != nil:
			return errors.New(m.Error.Message)
		case result == nil:
			return nil
		default:
			return json.Unmarshal(m.Result, result)
		}
	}
}

// note keeps what a console would show in red.
func (p *Page) note(m *message) {
	switch e := &m.Params; {
	case m.Method == "Runtime.exceptionThrown":
		p.errors = append(p.errors, e.ExceptionDetails.Exception.Description)
	case m.Method == "Runtime.consoleAPICalled" && e.Type == "error" && len(e.Args) > 0:
		p.errors = append(p.errors, string(e.Args[0].Value)+e.Args[0].Description)
	case m.Method == "Log.entryAdded" && e.Entry.Level == "error":
		p.errors = append(p.errors, e.Entry.Text+" "+e.Entry.URL)
	}
}
