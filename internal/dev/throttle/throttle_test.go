package throttle

import (
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestCloseInterruptsThrottledWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		conn := Conn(near, func() int64 { return 1 })
		time.AfterFunc(time.Second, func() { conn.Close() })

		began := time.Now()
		_, err := conn.Write(make([]byte, 60))
		if took := time.Since(began); err == nil || took != time.Second {
			t.Errorf("Write() = %v after %v, want an error after 1s", err, took)
		}
	})
}
