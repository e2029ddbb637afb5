package memnet

import (
	"net"
	"time"
)

// throttleStep is the largest number of bytes that a throttled connection passes at once.
const throttleStep = 16 << 10

// Throttle returns c with a limit on the rate of each direction. The function rate returns the current
// limit in bytes per second, or 0 for none. It is called concurrently.
func Throttle(c net.Conn, rate func() int64) net.Conn {
	return &throttledConn{Conn: c, rate: rate}
}

type throttledConn struct {
	net.Conn
	rate func() int64
}

func (c *throttledConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), throttleStep)])
	c.wait(n)
	return n, err
}

func (c *throttledConn) Write(b []byte) (int, error) {
	c.wait(len(b))
	return c.Conn.Write(b)
}

// wait sleeps for as long as the transmission of n bytes takes.
func (c *throttledConn) wait(n int) {
	if rate := c.rate(); rate > 0 {
		time.Sleep(time.Duration(n) * time.Second / time.Duration(rate))
	}
}
