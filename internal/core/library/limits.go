package library

import (
	"errors"
	"time"
)

const (
	// MaxProposal is the size of the largest proposal, in bytes.
	MaxProposal = 16 << 20
	// DefaultRetryTimeout is how long a request is retried by default if its context has no deadline.
	DefaultRetryTimeout = 10 * time.Second
)

// These errors refuse a request that exceeds a limit.
var (
	ErrTooLarge = errors.New("the proposal is too large: split it")
	ErrBusy     = errors.New("too many requests are outstanding: wait for some to finish")
)
