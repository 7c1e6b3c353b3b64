package serve

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
)

func TestBlockedLogDropsLinesAndReportsThem(t *testing.T) {
	t.Parallel()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}

	defer reader.Close()

	logs, err := newNodeLog(writer, "info")
	if err != nil {
		t.Fatal(err)
	}

	const lines = 100
	var done atomic.Bool
	go func() {
		for range lines {
			logs.log.Info("request", "path", strings.Repeat("x", 2*logQueueBytes/lines))
		}

		done.Store(true)
	}()

	poll.Until(t, "logging to a pipe that nobody reads", done.Load)
	dropped, _ := logs.queue.losses()
	if dropped < lines/2 || len(logs.warnings()) != 1 {
		t.Errorf("%d lines were dropped, and the warnings are %q", dropped, logs.warnings())
	}

	written := uint64(0)
	scanner := bufio.NewScanner(reader)
	scanner.Buffer(nil, logQueueBytes)
	for scanner.Scan() && !strings.Contains(scanner.Text(), fmt.Sprintf(`"lines":%d`, dropped)) {
		written++
	}

	if written+dropped != lines {
		t.Errorf("%d lines were written and %d dropped, of %d", written, dropped, lines)
	}

	logs.log.Info("the last line")
	logs.close()
	writer.Close()
	if !scanner.Scan() || !strings.Contains(scanner.Text(), "the last line") {
		t.Error("close did not wait for the last line")
	}
}

func TestBlockedLogDoesNotDelayExitForLong(t *testing.T) {
	t.Parallel()
	reader, writer := io.Pipe()
	defer reader.Close()

	queue := &logQueue{out: writer}
	fmt.Fprintln(queue, "nobody reads this")

	var closed atomic.Bool
	go func() {
		queue.close()
		closed.Store(true)
	}()

	poll.Until(t, "the log to close", closed.Load)
}
