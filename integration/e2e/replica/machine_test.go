package replica

import (
	"encoding/json"
	"io"
	"maps"
)

// A swap is a command. It sets a register, and its result is the previous value. All values differ.
type swap struct {
	Key, Value int
	Term       uint64 // to which the command is confined, or 0
}

// A state is what the members replicate.
type state struct {
	Values map[int]int
	Index  uint64 // of the last command
	Count  int    // of all commands, so that one that is skipped or repeated shows for good
}

func (s state) clone() state {
	values := map[int]int{}
	maps.Copy(values, s.Values)
	s.Values = values
	return s
}

// registers is the state machine in memory.
type registers struct {
	state
	ledger   *ledger
	restored func()
}

func (r *registers) Apply(index uint64, command []byte) (previous int, err error) {
	var s swap
	if err := json.Unmarshal(command, &s); err != nil {
		return 0, err
	}

	previous = r.Values[s.Key]
	r.Values[s.Key] = s.Value
	r.Index = index
	r.Count++
	r.ledger.applied(s, previous, r.state)
	return previous, nil
}

func (r *registers) Save() func(io.Writer) error {
	frozen := r.clone()
	return func(w io.Writer) error { return json.NewEncoder(w).Encode(frozen) }
}

func (r *registers) Restore(from io.Reader) error {
	r.restored()
	clear(r.Values)
	return json.NewDecoder(from).Decode(&r.state)
}
