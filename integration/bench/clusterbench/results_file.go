package clusterbench

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/rig/journal"
	"github.com/raftdv/dv/integration/rig/measure"
)

// A linkTrial identifies one measurement in a results file.
type linkTrial struct {
	Links  string `json:"links"`
	Pair   int    `json:"pair"`
	System string `json:"system"`
}

// A linkRun identifies the configuration that a results file was recorded with.
type linkRun struct {
	Seconds   float64 `json:"seconds"`
	DVArgs    string  `json:"dv_args"`
	StockArgs string  `json:"stock_args"`
	DV        string  `json:"dv"` // SHA-256 of the binary
}

// A linkLog holds the measurements completed so far.
type linkLog struct {
	mu sync.Mutex // guards all fields, because both systems are measured concurrently
	*journal.Journal
	done map[linkTrial]measure.Numbers
}

type linkLine struct {
	linkTrial
	Numbers measure.Numbers `json:"numbers"`
}

// openLinkLog loads the named results file and opens it for appending. If name is empty, the log is
// kept only in memory.
func openLinkLog(name string, d time.Duration, p *Programs) (l *linkLog, err error) {
	l = &linkLog{done: map[linkTrial]measure.Numbers{}}
	if name == "" {
		return l, nil
	}
	program, err := os.ReadFile(p.DV)
	if err != nil {
		return l, err
	}
	run := linkRun{d.Seconds(), strings.Join(p.DVArgs, " "), strings.Join(p.StockArgs, " "), fmt.Sprintf("%x", sha256.Sum256(program))}
	l.Journal, err = journal.Open(name, run, func(line []byte) error {
		var before linkRun
		if err := json.Unmarshal(line, &before); err != nil || before == run {
			return err
		}
		return errors.New("the results were recorded with another etcd-dv binary or other flags: delete the file or choose another one")
	}, func(line []byte) error {
		var one linkLine
		err := json.Unmarshal(line, &one)
		l.done[one.linkTrial] = one.Numbers
		return err
	})
	return l, err
}

func (l *linkLog) get(t linkTrial) (n measure.Numbers, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n, known = l.done[t]
	return n, known
}

func (l *linkLog) add(t linkTrial, n measure.Numbers) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.done[t] = n
	return l.Add(linkLine{t, n})
}
