package serve

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/term"

	"github.com/muster-hq/muster/api/spec"
)

// nodeLog is the log of a process. Its level can change, and it keeps its recent lines for debug bundles. It is safe
// for concurrent use.
type nodeLog struct {
	log    *slog.Logger
	level  slog.LevelVar
	recent recentLines
	queue  logQueue

	brokenPipes chan os.Signal // never read

	mu         sync.Mutex
	configured slog.Level
	until      time.Time   // when the configured level returns
	timer      *time.Timer // nil while the configured level is in use
}

// newNodeLog logs text to a terminal, else JSON. Logging never waits for w. Call close at the end.
func newNodeLog(w io.Writer, level string) (*nodeLog, error) {
	l := &nodeLog{}
	if err := l.configure(level); err != nil {
		return nil, err
	}

	l.queue.out = w
	l.queue.recovered = func(dropped uint64) {
		l.log.Error("log lines were dropped, because the log's destination did not accept them", "lines", dropped)
	}

	// Without this, the process would exit when the reader of its standard error does.
	l.brokenPipes = make(chan os.Signal, 1)
	signal.Notify(l.brokenPipes, syscall.SIGPIPE)

	opts := &slog.HandlerOptions{Level: &l.level}
	if f, ok := w.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		l.log = slog.New(slog.NewMultiHandler(slog.NewTextHandler(&l.queue, opts), slog.NewJSONHandler(&l.recent, opts)))
		return l, nil
	}

	l.log = slog.New(slog.NewJSONHandler(io.MultiWriter(&l.recent, &l.queue), opts))
	return l, nil
}

// droppedLinesMemory is how long the cluster's status warns of dropped log lines.
const droppedLinesMemory = 10 * time.Minute

// warnings returns a warning if lines were dropped recently. l may be nil.
func (l *nodeLog) warnings() []string {
	if l == nil {
		return nil
	}

	dropped, last := l.queue.losses()
	if dropped == 0 || time.Since(last) > droppedLinesMemory {
		return nil
	}

	return []string{fmt.Sprintf("%d log lines were dropped: check the program or disk that receives this node's log",
		dropped)}
}

func (l *nodeLog) close() {
	l.queue.close()
	signal.Stop(l.brokenPipes)

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer != nil {
		l.timer.Stop()
	}
}

func parseLevel(text string) (level slog.Level, err error) {
	if level.UnmarshalText([]byte(text)) != nil {
		return 0, fmt.Errorf("--log-level %q: specify debug, info, warn or error", text)
	}

	return level, nil
}

func levelName(level slog.Level) string { return strings.ToLower(level.String()) }

// configure sets the configured level, and ends a temporary one.
func (l *nodeLog) configure(text string) error {
	level, err := parseLevel(text)
	if err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	l.configured = level
	l.set(level)
	return nil
}

// setFor switches to the named log level for the duration d, after which the configured level returns. The level
// "reset" restores the configured level immediately.
func (l *nodeLog) setFor(text string, d time.Duration) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	if text == "reset" {
		l.set(l.configured)
		return nil
	}

	level, err := parseLevel(text)
	if err != nil {
		return err
	}

	l.set(level)
	until := time.Now().Add(d)
	l.timer = time.AfterFunc(d, func() {
		l.mu.Lock()
		defer l.mu.Unlock()

		// The level may have been changed again while this callback was waiting for the lock.
		if l.until.Equal(until) {
			l.set(l.configured)
		}
	})

	l.until = until
	return nil
}

// set switches to level, and cancels any pending return to the configured level. The caller holds the lock.
func (l *nodeLog) set(level slog.Level) {
	if l.timer != nil {
		l.timer.Stop()
	}

	l.timer = nil
	l.until = time.Time{}
	old := l.level.Level()
	if l.log != nil && level != old {
		l.level.Set(min(level, old)) // so that the warning appears even if one of the levels is error
		l.log.Warn("the log level changes", "from", levelName(old), "to", levelName(level))
	}

	l.level.Set(level)
}

func (l *nodeLog) status() spec.LogLevel {
	l.mu.Lock()
	defer l.mu.Unlock()
	return spec.LogLevel{Level: levelName(l.level.Level()), Configured: levelName(l.configured), Until: timeText(l.until)}
}

// The bytes of recent lines that are kept, at least. Up to twice as many are in memory.
const (
	recentBytes  = 1 << 20
	problemBytes = 128 << 10
)

// recentLines keeps the end of a JSON log. Warnings and errors are also kept apart, where the lines of requests do not
// displace them.
type recentLines struct {
	mu            sync.Mutex
	all, problems tail
}

// Write takes one line.
func (r *recentLines) Write(line []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.all.add(line, recentBytes)
	if head := line[:min(len(line), 64)]; bytes.Contains(head, []byte(`"level":"WARN`)) ||
		bytes.Contains(head, []byte(`"level":"ERROR`)) {
		r.problems.add(line, problemBytes)
	}

	return len(line), nil
}

// get returns copies of the lines, the oldest first.
func (r *recentLines) get() (all, problems []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Concat(r.all.older, r.all.newer), slices.Concat(r.problems.older, r.problems.newer)
}

// tail keeps whole lines in two buffers, and drops the older one when the newer one is full.
type tail struct{ older, newer []byte }

func (t *tail) add(line []byte, size int) {
	if len(line) > size {
		return
	}

	if len(t.newer)+len(line) > size {
		t.older, t.newer = t.newer, t.older
		t.newer = t.newer[:0]
	}

	t.newer = append(t.newer, line...)
}
