package history

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Type says whether an event begins an operation, or how it ends one.
type Type string

// The types of events.
const (
	Invoke Type = "invoke"
	OK     Type = "ok"
	Fail   Type = "fail"
	Info   Type = "info"
)

// A Process does one operation at a time. After one that ends as info it does no more.
type Process int

// Nemesis is the process that breaks things.
const Nemesis Process = -1

const nemesisName = `"nemesis"`

// MarshalJSON writes a number, or "nemesis".
func (p Process) MarshalJSON() ([]byte, error) {
	if p == Nemesis {
		return []byte(nemesisName), nil
	}
	return json.Marshal(int(p))
}

// UnmarshalJSON reads what MarshalJSON writes.
func (p *Process) UnmarshalJSON(b []byte) error {
	if *p = Nemesis; string(b) == nemesisName {
		return nil
	}
	return json.Unmarshal(b, (*int)(p))
}

// An Op is an operation. In a file it is two events.
type Op struct {
	// Index counts events from 0; an operation has that of its invocation.
	Index   int     `json:"index"`
	Process Process `json:"process"`
	Type    Type    `json:"type"`
	// Workload is empty for the nemesis.
	Workload string `json:"workload,omitempty"`
	F        string `json:"f"`
	// Member is whom the client asked.
	Member string `json:"member,omitempty"`
	Value  Value  `json:"value"`
	Error  string `json:"error,omitempty"`
	// Final operations come when all faults are healed.
	Final bool `json:"final,omitempty"`

	// Begin and End are since the start of the test. The End of an info is when the client gave up.
	Begin, End time.Duration `json:"-"`
}

// Value is what an operation asked for and, once it is ok, what it got. Each workload uses some of
// the fields. All that is written is a number above 0 that is written once; 0 stands for nothing.
type Value struct {
	// Key numbers the registers, sets, groups of keys, watchers or leases of a workload.
	Key int `json:"key,omitempty"`
	// Value is written, or was read. Old is what a compare-and-set expects.
	Value int `json:"value,omitempty"`
	Old   int `json:"old,omitempty"`
	// List is what a set held.
	List []int `json:"list,omitempty"`
	// Twice lists the elements of List whose keys had been written more than once.
	Twice []int `json:"twice,omitempty"`

	// Steps are those of a transaction. If it has a condition, If, that does not hold, Else is what it read instead.
	If    *Step  `json:"if,omitempty"`
	Steps []Step `json:"steps,omitempty"`
	Else  *Step  `json:"else,omitempty"`

	// From is the revision at which a watch begins, or before which history is compacted.
	From   int64   `json:"from,omitempty"`
	Events []Event `json:"events,omitempty"`
	// Compacted is the first revision that was left, if that ended a watch.
	Compacted int64 `json:"compacted,omitempty"`

	// Lease is etcd's number of one, TTL what it promised in seconds.
	Lease int64 `json:"lease,omitempty"`
	TTL   int64 `json:"ttl,omitempty"`

	// Revision is the store's when the operation took effect. Wrote: the operation made that revision.
	Revision int64 `json:"revision,omitempty"`
	Wrote    bool  `json:"wrote,omitempty"`

	// Term is the raft term of the member that answered a write, or for the nemesis the highest term of any member.
	Term uint64 `json:"term,omitempty"`
	// Digests describe the data of each member.
	Digests []Digest `json:"digests,omitempty"`

	// Fault names what the nemesis does, Seen is how it knows that it has.
	Fault    string `json:"fault,omitempty"`
	Observed string `json:"observed,omitempty"`
}

// A Step of a transaction reads a key, and so learns the other fields; one with Put writes the key instead,
// or appends to it.
type Step struct {
	Key         int   `json:"key"`
	Put         int   `json:"put,omitempty"`
	Value       int   `json:"value,omitempty"`
	List        []int `json:"list,omitempty"`
	ModRevision int64 `json:"mod_revision,omitempty"`
	Version     int64 `json:"version,omitempty"`
}

// An Event is a write as a watch reports it.
type Event struct {
	Revision int64 `json:"revision"`
	// Key is set only in a change log.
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

func (d Digest) String() string {
	return fmt.Sprintf("(%s: hash %08x of revisions %d to %d)", d.Member, d.Hash, max(d.Compacted, 1), d.Revision)
}

// Latest is the last moment at which the operation may have taken effect.
func (o *Op) Latest() time.Duration {
	if o.Type == Info {
		return math.MaxInt64
	}
	return o.End
}

// String is for people: long lists are cut short.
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
		add(true, "if k%d is of revision %d:", v.If.Key, v.If.ModRevision)
	}
	add(v.Steps != nil, "%v", v.Steps)
	add(v.Else != nil, "no: %v", v.Else)
	add(v.From != 0, "from %d", v.From)
	add(v.Events != nil, "(%d events)", len(v.Events))
	add(v.Compacted != 0, "compacted at %d", v.Compacted)
	add(v.TTL != 0, "for %d s", v.TTL)
	add(v.Revision != 0, "@%d", v.Revision)
	add(v.Digests != nil, "%v", v.Digests)
	add(v.Fault != "", "%s", v.Fault)
	add(v.Observed != "", "(%s)", v.Observed)
	add(o.Error != "", "(%s)", o.Error)
	return strings.TrimSpace(strings.Join(words, " "))
}

func (s Step) String() string {
	key := "k" + strconv.Itoa(s.Key)
	switch {
	case s.Put != 0 && s.List != nil:
		return fmt.Sprintf("%s=%s+%d", key, FormatList(s.List), s.Put)
	case s.Put != 0:
		return fmt.Sprintf("%s←%d", key, s.Put)
	case s.List != nil:
		return key + "=" + FormatList(s.List)
	}
	return fmt.Sprintf("%s=%d", key, s.Value)
}

// maxListElements is how many elements of a list people are shown.
const maxListElements = 3

// FormatList writes the end of a list.
func FormatList(list []int) string {
	if len(list) <= maxListElements {
		return fmt.Sprint(list)
	}
	return "[… " + fmt.Sprint(list[len(list)-maxListElements:])[1:]
}
