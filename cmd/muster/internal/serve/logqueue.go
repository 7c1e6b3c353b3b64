package serve

import (
	"bytes"
	"io"
	"sync"
	"time"
)

const (
	// logQueueBytes is how much of the log may wait for its destination.
	logQueueBytes = 4 << 20
	// logFlushTimeout is how long a process that exits waits for the destination of its log.
	logFlushTimeout = 2 * time.Second
)

// logQueue passes lines to a destination that may block, such as a pipe, the journal or a file on a frozen disk. Raft
// and every request write to the log, so Write never waits for the destination. Lines that don't fit into the queue
// are dropped and counted. It is safe for concurrent use.
type logQueue struct {
	out       io.Writer
	recovered func(dropped uint64) // called when the destination has caught up after lines were dropped

	mu       sync.Mutex
	lines    [][]byte
	size     int           // of the lines that are not written yet
	idle     chan struct{} // closed when the writing goroutine ends; nil if none runs
	closed   bool
	dropped  uint64
	reported uint64 // how many of the dropped lines were passed to recovered
	lastDrop time.Time
}

// Write queues one line. It never fails. After close, it also waits up to logFlushTimeout for the destination.
func (q *logQueue) Write(line []byte) (int, error) {
	q.mu.Lock()
	if q.size+len(line) > logQueueBytes {
		q.countDrop()
	} else {
		q.lines = append(q.lines, bytes.Clone(line))
		q.size += len(line)
	}

	if q.idle == nil {
		q.idle = make(chan struct{})
		go q.run()
	}

	closed := q.closed
	q.mu.Unlock()
	if closed {
		q.flush()
	}

	return len(line), nil
}

// countDrop records a lost line. The caller holds the lock.
func (q *logQueue) countDrop() {
	q.dropped++
	q.lastDrop = time.Now()
}

// run writes lines until the queue is empty. Each line is a write of its own, so that the lines of processes that share
// a pipe don't mix.
func (q *logQueue) run() {
	q.mu.Lock()
	defer q.mu.Unlock()

	for len(q.lines) > 0 {
		line := q.lines[0]
		q.lines[0] = nil
		q.lines = q.lines[1:]
		q.mu.Unlock()
		_, err := q.out.Write(line)
		q.mu.Lock()

		q.size -= len(line)
		if err != nil {
			q.countDrop()
			continue
		}

		if missing := q.dropped - q.reported; missing > 0 && len(q.lines) == 0 && !q.closed {
			q.reported = q.dropped
			q.mu.Unlock()
			q.recovered(missing)
			q.mu.Lock()
		}
	}

	close(q.idle)
	q.idle = nil
}

// close waits up to logFlushTimeout for the queued lines. Later writes wait too, because the process is about to exit.
func (q *logQueue) close() {
	q.mu.Lock()
	q.closed = true
	q.mu.Unlock()
	q.flush()
}

func (q *logQueue) flush() {
	q.mu.Lock()
	idle := q.idle
	q.mu.Unlock()
	if idle == nil {
		return
	}

	select {
	case <-idle:
	case <-time.After(logFlushTimeout):
	}
}

// losses returns how many lines were dropped, and when the last one was.
func (q *logQueue) losses() (dropped uint64, last time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.dropped, q.lastDrop
}
