//go:build !linux

package zerofill

import "os"

func openDevice(*os.File) (dev device, blockBytes int64, err error) {
	return nil, 0, unsupportedError("the operating system is not Linux")
}
