//go:build !linux

package backupfile

import (
	"errors"
	"os"
)

func isLocal(string) bool { return false }

func lock(string) (*os.File, error) { return nil, errors.ErrUnsupported }

func isLocked(string) (bool, error) { return false, errors.ErrUnsupported }

func beginWriteBack(*os.File) error { return errors.ErrUnsupported }
