package timeline

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// maxRepetitions bounds the records of one kind that a Recorder keeps apart. A last record stands for the others.
const maxRepetitions = 20

// A Record says what was injected, at whom, when, and with what effect. The simulator, real trials and Jepsen tests
// all describe their faults by it. It is stored in JSON, with durations in nanoseconds.
type Record struct {
	// Fault is the name of a step or a preset, such as "slow-disk leader", and Parameters is as in [Step.Parameters].
	Fault      string `json:"fault"`
	Parameters string `json:"parameters,omitempty"`
	// Victims names the members or links that the target has selected.
	Victims []string `json:"victims,omitempty"`
	// Begin is when the injection started, and Healed is when the fault had been undone.
	Begin  time.Duration `json:"begin"`
	Healed time.Duration `json:"healed"`
	// Count, unless it is 0, is the number of injections for which the record stands.
	Count int `json:"count,omitempty"`

	// Observed lists the evidence that the fault took effect.
	Observed []string `json:"observed"`
	// Problem is empty, or the first Failure and its reason.
	Problem string `json:"problem,omitempty"`
}

// A Failure is a way in which an injection can go wrong.
type Failure string

// These are the failures, in the order in which an injection can meet them.
const (
	NotInjected  Failure = "not injected"
	NoEffect     Failure = "no effect"
	NotHealed    Failure = "not healed"
	NotRecovered Failure = "not recovered"
)

// Observe adds evidence, unless that is empty.
func (r *Record) Observe(evidence string) {
	if evidence != "" {
		r.Observed = append(r.Observed, evidence)
	}
}

// Fail sets the problem, unless there is an earlier one.
func (r *Record) Fail(f Failure, reason string) {
	r.Problem = cmp.Or(r.Problem, string(f)+": "+strings.ReplaceAll(reason, "\n", "; "))
}

// Failure returns the kind of the problem, or "" if there is none.
func (r *Record) Failure() Failure {
	kind, _, _ := strings.Cut(r.Problem, ":")
	return Failure(kind)
}

// Injections returns the number of injections for which the record stands.
func (r *Record) Injections() int { return max(1, r.Count) }

// AddVictims adds those that the record lacks.
func (r *Record) AddVictims(names []string) {
	for _, name := range names {
		if !slices.Contains(r.Victims, name) {
			r.Victims = append(r.Victims, name)
		}
	}
}

// Missed returns the number of injections that have a problem.
func Missed(records []Record) (n int) {
	for _, r := range records {
		if r.Problem != "" {
			n += r.Injections()
		}
	}
	return n
}

// NotInjected returns a record for each name of a step that has fewer injections among the records than a timeline
// of the given duration asks for.
func (t Timeline) NotInjected(records []Record, duration time.Duration) (missing []Record) {
	lacking := map[string]int{}
	for _, s := range t {
		lacking[s.Name()] += max(s.injections(duration), s.Count) // The timeline may be too short for the count.
	}
	for _, r := range records {
		lacking[r.Fault] -= r.Injections()
	}

	for _, s := range t {
		name := s.Name()
		if lacking[name] <= 0 {
			continue
		}

		namesakes := slices.DeleteFunc(slices.Clone(t), func(other Step) bool { return other.Name() != name })
		r := Record{Fault: name, Parameters: namesakes.Parameters(), Count: lacking[name]}
		r.Fail(NotInjected, "it found no target in time")
		missing = append(missing, r)
		delete(lacking, name)
	}
	return missing
}

// A Recorder collects the records of one run of a timeline. The zero value is ready for use. It is not safe for
// concurrent use.
type Recorder struct {
	records []Record
	index   map[*Injection]int // into records, until the injection ends
}

// Begin starts the record of an injection. The argument victims is the result of [Injection.Targets].
func (r *Recorder) Begin(in *Injection, now time.Duration, victims []string) {
	if r.index == nil {
		r.index = map[*Injection]int{}
	}
	r.index[in] = len(r.records)
	r.records = append(r.records, Record{Fault: in.Name(), Parameters: in.Parameters(), Victims: victims, Begin: now})
}

// Effect records the evidence that an injection has taken effect, or else the reason why it has not.
func (r *Recorder) Effect(in *Injection, evidence string, err error) {
	r.note(in, evidence, NoEffect, err)
}

// End completes the record of an injection, with further evidence or the reason why it could not be healed.
func (r *Recorder) End(in *Injection, now time.Duration, evidence string, err error) {
	r.note(in, evidence, NotHealed, err)
	r.records[r.index[in]].Healed = now
	delete(r.index, in)
}

func (r *Recorder) note(in *Injection, evidence string, f Failure, err error) {
	record := &r.records[r.index[in]]
	if err != nil {
		record.Fail(f, err.Error())
	} else {
		record.Observe(evidence)
	}
}

// Records returns the records in the order of their beginnings, followed by those of [Timeline.NotInjected]. All
// injections must have ended.
func (r *Recorder) Records(t Timeline, duration time.Duration) []Record {
	return append(abridge(r.records), t.NotInjected(r.records, duration)...)
}

// abridge combines the records that repeat a fault and its outcome more than maxRepetitions times.
func abridge(records []Record) (kept []Record) {
	type kind struct {
		fault, parameters string
		failure           Failure
	}
	seen := map[kind]int{}
	last := map[kind]int{} // index into kept

	for _, r := range records {
		k := kind{fault: r.Fault, parameters: r.Parameters, failure: r.Failure()}
		seen[k]++
		if seen[k] <= maxRepetitions {
			last[k] = len(kept)
			kept = append(kept, r)
			continue
		}

		rest := &kept[last[k]]
		rest.Count = rest.Injections() + 1
		rest.Healed = max(rest.Healed, r.Healed)
		rest.Observed = nil // It describes only one of them.
		rest.AddVictims(r.Victims)
	}
	return kept
}
