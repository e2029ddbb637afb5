package history

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"
)

// Type distinguishes the invocation of an operation from the three ways in which it can complete.
type Type string

// The event types. See the package documentation for their meaning.
const (
	Invoke Type = "invoke"
	OK     Type = "ok"
	Fail   Type = "fail"
	Info   Type = "info"
)

// A Process identifies a logical client that performs one operation at a time. A client continues
// as a new process after an operation completes as Info.
type Process int

// Nemesis is the process that injects faults.
const Nemesis Process = -1

const nemesisName = `"nemesis"`

// MarshalJSON encodes the process as a number, or as the string "nemesis".
func (p Process) MarshalJSON() ([]byte, error) {
	if p == Nemesis {
		return []byte(nemesisName), nil
	}
	return json.Marshal(int(p))
}

// UnmarshalJSON decodes a process that MarshalJSON has encoded.
func (p *Process) UnmarshalJSON(b []byte) error {
	if *p = Nemesis; string(b) == nemesisName {
		return nil
	}
	return json.Unmarshal(b, (*int)(p))
}

// An Op is an operation. A history file stores it as two events.
type Op struct {
	// Index is the zero-based position of an event in the file. For an operation, it is the
	// position of the invocation.
	Index   int     `json:"index"`
	Process Process `json:"process"`
	Type    Type    `json:"type"`
	// Workload is empty for operations of the fault injector (the nemesis).
	Workload string `json:"workload,omitempty"`
	F        string `json:"f"`
	// Member is the name of the member to which the client sent the request.
	Member string `json:"member,omitempty"`
	Value  Value  `json:"value"`
	Error  string `json:"error,omitempty"`
	// Final marks the operations that run after all faults have been healed.
	Final bool `json:"final,omitempty"`

	// Begin and End are relative to the start of the history. If the outcome is unknown (Info), End
	// is when the client stopped waiting.
	Begin, End time.Duration `json:"-"`
}

// Value holds the arguments of an operation and, once it has completed as OK, its results. Each
// workload uses a subset of the fields. Clients write only unique positive numbers, so zero means
// that there is no value.
type Value struct {
	// Key identifies a register, set, key group, watcher or lease within a workload, or an injection
	// of a timeline.
	Key int `json:"key,omitempty"`
	// Value is the number that was written or read. Old is the number that a compare-and-set
	// expects.
	Value int `json:"value,omitempty"`
	Old   int `json:"old,omitempty"`
	// List holds the elements that a read of a set returned.
	List []int `json:"list,omitempty"`
	// Twice lists the elements of List whose keys had been written more than once.
	Twice []int `json:"twice,omitempty"`

	// If is the optional condition of a transaction, and Steps are its reads and writes. If the
	// condition failed, Else holds the read that was performed instead.
	If    *Step  `json:"if,omitempty"`
	Steps []Step `json:"steps,omitempty"`
	Else  *Step  `json:"else,omitempty"`

	// From is the revision at which a watch starts, or up to which a compaction discards history.
	From   int64   `json:"from,omitempty"`
	Events []Event `json:"events,omitempty"`
	// Compacted is the compaction revision that canceled a watch, or zero.
	Compacted int64 `json:"compacted,omitempty"`

	// Lease is the ID of an etcd lease, and TTL is its granted or reported time to live in seconds.
	Lease int64 `json:"lease,omitempty"`
	TTL   int64 `json:"ttl,omitempty"`

	// Revision is the revision of the store when the operation took effect. Wrote reports whether
	// the operation created that revision.
	Revision int64 `json:"revision,omitempty"`
	Wrote    bool  `json:"wrote,omitempty"`

	// Term is the raft term of the member that answered a write. For a fault injection, it is the
	// highest term of any member.
	Term uint64 `json:"term,omitempty"`
	// Digests describe the data of each member.
	Digests []Digest `json:"digests,omitempty"`

	// Fault is the name of the fault that the nemesis injects, and Observed describes its observed
	// effect.
	Fault    string `json:"fault,omitempty"`
	Observed string `json:"observed,omitempty"`
	// Parameters and Victims are as in timeline.Record. They are known even if the injection has failed.
	Parameters string   `json:"parameters,omitempty"`
	Victims    []string `json:"victims,omitempty"`
}

// A Step is a read or a write within a transaction. If Put is not zero, the step writes Put to the
// key or appends it to the key's list. Otherwise the step reads the key, and the remaining fields
// hold the result.
type Step struct {
	Key         int   `json:"key"`
	Put         int   `json:"put,omitempty"`
	Value       int   `json:"value,omitempty"`
	List        []int `json:"list,omitempty"`
	ModRevision int64 `json:"mod_revision,omitempty"`
	Version     int64 `json:"version,omitempty"`
}

// An Event is a write that a watch has reported.
type Event struct {
	Revision int64 `json:"revision"`
	// Key is set only if the event comes from a watch on all keys.
	Key   string `json:"key,omitempty"`
	Value int    `json:"value"`
}

// A Digest is the hash of a member's keys from revision Compacted to Revision.
type Digest struct {
	Member    string `json:"member"`
	Revision  int64  `json:"revision"`
	Compacted int64  `json:"compacted"`
	Hash      uint32 `json:"hash"`
}

// String formats the digest for reports.
func (d Digest) String() string {
	return fmt.Sprintf("(%s: hash %08x of revisions %d to %d)", d.Member, d.Hash, max(d.Compacted, 1), d.Revision)
}

// Latest returns the latest time at which the operation may have taken effect.
func (o *Op) Latest() time.Duration {
	if o.Type == Info {
		return math.MaxInt64
	}
	return o.End
}

// String returns a short description of the operation, in which long lists are truncated.
func (o *Op) String() string {
	v := &o.Value
	words := slices.Compact([]string{o.Workload, o.F})
	add := func(has bool, format string, args ...any) {
		if has {
			words = append(words, fmt.Sprintf(format, args...))
		}
	}
	add(v.Key != 0, "#%d", v.Key)
	add(v.Old != 0, "%d →", v.Old)
	add(v.Value != 0, "%d", v.Value)
	add(v.List != nil, "%s", FormatList(v.List))
	if v.If != nil {
		add(true, "if k%d has revision %d:", v.If.Key, v.If.ModRevision)
	}
	add(o.readNothing(), "empty")
	for _, s := range v.Steps {
		if performed := o.Type == OK && v.Else == nil; performed || s.Put != 0 {
			add(true, "%v", s)
		} else {
			add(true, "k%d=?", s.Key)
		}
	}
	add(v.Else != nil, "else: %v", v.Else)
	add(v.From != 0, "from %d", v.From)
	add(v.Events != nil, "(%s)", english.Plural(len(v.Events), "event", ""))
	add(v.Compacted != 0, "compacted at %d", v.Compacted)
	add(v.TTL != 0, "for %d s", v.TTL)
	add(v.Revision != 0, "@%d", v.Revision)
	add(v.Digests != nil, "%v", v.Digests)
	add(v.Fault != "", "%s", v.Fault)
	add(v.Parameters != "", "%s", v.Parameters)
	add(v.Victims != nil, "at %s", strings.Join(v.Victims, ", "))
	add(v.Observed != "", "(%s)", v.Observed)
	add(o.Error != "", "(%s)", o.Error)
	return strings.TrimSpace(strings.Join(words, " "))
}

// readNothing reports whether o is a read that found no key. The nemesis and the clients that
// measure availability do not record what they read.
func (o *Op) readNothing() bool {
	v := &o.Value
	recorded := o.F == "read" && o.Type == OK && o.Process != Nemesis && o.Workload != "availability"
	return recorded && v.Value == 0 && v.List == nil && v.Steps == nil && v.Events == nil
}

// String formats the step for reports.
func (s Step) String() string {
	key := fmt.Sprintf("k%d", s.Key)
	switch {
	case s.Put != 0 && s.List != nil:
		return fmt.Sprintf("%s=%s+%d", key, FormatList(s.List), s.Put)
	case s.Put != 0:
		return fmt.Sprintf("%s←%d", key, s.Put)
	case s.List != nil:
		return key + "=" + FormatList(s.List)
	case s.Value == 0:
		return key + "=empty"
	}
	return fmt.Sprintf("%s=%d", key, s.Value)
}

// maxListElements is the number of elements that FormatList shows.
const maxListElements = 3

// FormatList formats the last few elements of a list.
func FormatList(list []int) string {
	if len(list) <= maxListElements {
		return fmt.Sprint(list)
	}
	return "[… " + fmt.Sprint(list[len(list)-maxListElements:])[1:]
}
