package simulate

import (
	"encoding/binary"
	"fmt"
)

// keys is the number of registers.
const keys = 6

// noKey is the key of a put that writes no register.
const noKey = keys

// state is the replicated state machine. Each register holds the number of the last put to it.
type state struct {
	value [keys]uint64
	confs uint64 // number of applied configuration changes
}

func (s *state) encode() []byte {
	var b []byte
	for _, v := range s.value {
		b = binary.LittleEndian.AppendUint64(b, v)
	}
	return binary.LittleEndian.AppendUint64(b, s.confs)
}

func (s *state) decode(b []byte) error {
	if len(b) != 8*(keys+1) {
		return fmt.Errorf("invalid snapshot: got %d bytes, want %d", len(b), 8*(keys+1))
	}

	s.confs = binary.LittleEndian.Uint64(b[8*keys:])
	for i := range s.value {
		s.value[i] = binary.LittleEndian.Uint64(b[8*i:])
	}
	return nil
}

// A command is a put. Its number is also the value that it writes to register key.
type command struct {
	number uint64
	key    uint8
}

const commandLen = 9

// encode returns the command padded to size bytes.
func (cmd *command) encode(size int) []byte {
	b := make([]byte, max(size, commandLen))
	binary.LittleEndian.PutUint64(b, cmd.number)
	b[8] = cmd.key
	return b
}

func decodeCommand(b []byte) (cmd command, err error) {
	if len(b) < commandLen || b[8] > noKey {
		return cmd, fmt.Errorf("entry of %d bytes is not a valid command", len(b))
	}
	return command{number: binary.LittleEndian.Uint64(b), key: b[8]}, nil
}

// digest returns a non-zero hash of the registers.
func (s *state) digest() uint64 {
	d := uint64(1)
	for _, v := range s.value {
		d = (d^v)*0x9e37_79b9_7f4a_7c15 | 1<<63
	}
	return d
}

func (s *state) apply(cmd command) {
	if cmd.key != noKey {
		s.value[cmd.key] = cmd.number
	}
}
