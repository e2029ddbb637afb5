package replica

import (
	"encoding/json"
	"errors"
	"io"
	"sync"
	"time"
)

// stepTime is how long each step of a durable machine takes.
const stepTime = 300 * time.Microsecond

// An image is the content of a database. In JSON, it can be read as a state.
type image struct {
	state
	Position []byte
}

// A database is what a durable machine leaves in a crash.
type database struct {
	died func(method string) // stops the rest of the process

	// Only the running machine uses these.
	image
	committed uint64 // the highest index in a Commit since the last complete Restore

	mu     sync.Mutex // guards the fields below
	method string     // in which the process is to die, or empty
	left   int        // steps of that method that still succeed
	dead   bool
}

// dieIn lets n more steps of the method succeed. The process dies at the next.
func (d *database) dieIn(method string, n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.method = method
	d.left = n
}

func (d *database) isDead() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.dead
}

// setDead ends the process at once, or lets a new one begin.
func (d *database) setDead(dead bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.method = ""
	d.dead = dead
}

// step marks a point in a method at which the process can die. It returns errCrash if it has.
func (d *database) step(method string) error {
	time.Sleep(stepTime)
	d.mu.Lock()
	defer d.mu.Unlock()

	if method == d.method && !d.dead {
		if d.left == 0 {
			d.dead = true
			d.died(method)
		}
		d.left--
	}
	if d.dead {
		return errCrash
	}
	return nil
}

// A durable is the state machine on disk. Its registers are its open transaction, which a crash loses.
type durable struct {
	*registers
	db *database
}

func (d durable) Apply(index uint64, command []byte) (int, error) {
	previous, err := d.registers.Apply(index, command)
	return previous, errors.Join(err, d.db.step("Apply"))
}

func (d durable) Position() ([]byte, error) { return d.db.Position, nil }

// Commit is atomic, but the process can die before or after it takes effect.
func (d durable) Commit(position []byte) error {
	if err := d.db.step("Commit"); err != nil {
		return err
	}
	d.db.image = image{state: d.clone(), Position: position}
	d.db.committed = max(d.db.committed, d.Index)
	return d.db.step("Commit")
}

// Save copies the whole database, as a machine on bbolt might. It therefore lacks what has not been committed.
func (d durable) Save() func(io.Writer) error {
	frozen := image{state: d.db.clone(), Position: d.db.Position}

	return func(w io.Writer) error {
		if err := d.db.step("Save"); err != nil {
			return err
		}
		return json.NewEncoder(w).Encode(frozen)
	}
}

// restoreSteps is the number of steps in Restore.
const restoreSteps = 4

// Restore is not atomic. A crash leaves no data or a part of it, at the former position or at that of the sender.
func (d durable) Restore(from io.Reader) error {
	var saved image
	if err := json.NewDecoder(from).Decode(&saved); err != nil {
		return err
	}
	d.restored()

	for _, write := range [restoreSteps]func(){
		func() { d.db.state = state{} },
		func() { d.db.Position = saved.Position },
		func() { d.db.state = state{Index: saved.Index, Count: saved.Count} },
		func() { d.db.state = saved.clone() },
	} {
		if d.db.isDead() {
			return errCrash
		}
		write()
		if err := d.db.step("Restore"); err != nil {
			return err
		}
	}

	d.state = saved.clone()
	d.db.committed = saved.Index
	return nil
}
