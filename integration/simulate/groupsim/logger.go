package groupsim

import "fmt"

// logger is the raft.Logger of a replica. It writes to the timeline, and fails the run on a fatal
// error.
type logger struct{ r *replica }

func (l logger) Infof(format string, v ...any) {
	if c := l.r.host.c; c.detailed(l.r.g) {
		c.trace(l.r.g, "raft: "+format, v...)
	}
}

func (l logger) Panicf(format string, v ...any) { l.r.must(fmt.Errorf("raft panics: "+format, v...)) }

func (l logger) Debugf(format string, v ...any)   { l.Infof(format, v...) }
func (l logger) Warningf(format string, v ...any) { l.Infof(format, v...) }
func (l logger) Errorf(format string, v ...any)   { l.Infof(format, v...) }
func (l logger) Fatalf(format string, v ...any)   { l.Panicf(format, v...) }
func (l logger) Debug(v ...any)                   { l.Infof("%v", v) }
func (l logger) Info(v ...any)                    { l.Infof("%v", v) }
func (l logger) Warning(v ...any)                 { l.Infof("%v", v) }
func (l logger) Error(v ...any)                   { l.Infof("%v", v) }
func (l logger) Fatal(v ...any)                   { l.Panicf("%v", v) }
func (l logger) Panic(v ...any)                   { l.Panicf("%v", v) }
