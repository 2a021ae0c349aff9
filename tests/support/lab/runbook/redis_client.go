// redis_client keeps two connections to the Redis at $REDIS. One reconnects every 100 ms, and the
// other with exponential backoff and jitter. Each new connection adds an entry to the stream
// `connections`, so that Redis itself records the time.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	firstDelay = 100 * time.Millisecond
	maxDelay   = 5 * time.Second
	timeout    = 30 * time.Second // a busy test host must not cause a reconnection
)

var (
	started   = time.Now().UnixMilli()
	connected atomic.Int32
)

// session sends `entry`, and then returns when the connection ends. It returns an error only if
// Redis did not record the entry.
func session(entry string) error {
	conn, err := net.DialTimeout("tcp", os.Getenv("REDIS"), time.Second)
	if err != nil {
		return err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(timeout))
	fmt.Fprintf(conn, "XADD connections * %s\r\n", entry)
	replies := bufio.NewReader(conn)
	if reply, err := replies.ReadString('\n'); err != nil || reply[0] != '$' {
		return errors.New("the entry was not recorded")
	}
	connected.Add(1)
	defer connected.Add(-1)
	conn.SetDeadline(time.Time{})
	for err == nil {
		_, err = replies.ReadByte()
	}
	return nil
}

func keepConnected(strategy string, delay func(failures int) time.Duration) {
	for sessions, failures := 0, 0; ; time.Sleep(delay(failures)) {
		entry := fmt.Sprintf("strategy %s sessions %d failures %d started %d",
			strategy, sessions, failures, started)
		if session(entry) == nil {
			sessions, failures = sessions+1, 0
		} else {
			failures++
		}
	}
}

func main() {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	go keepConnected("fixed", func(int) time.Duration { return firstDelay })
	go keepConnected("backoff", func(failures int) time.Duration {
		return rand.N(min(maxDelay, firstDelay<<min(failures, 10)))
	})
	<-stop
	// Complete pending reconnections, so that the test can expect an exact number.
	for connected.Load() < 2 {
		time.Sleep(firstDelay)
	}
}
