package agent

import (
	"maps"
	"sync"
	"time"
)

// problemLifetime is longer than the delay before any failed write is repeated.
const problemLifetime = resendMax + time.Minute

// Purposes of writes to the state directory. An alert uses the key of its resource as the purpose.
const (
	writeOrder    = "order"
	writeContents = "contents"
	writeProgress = "progress"
)

// problems tracks failing writes to the state directory. Heartbeats report them, because all other reports need the
// journal. Writes are tracked by purpose, because a nearly full disk accepts some and refuses others. The zero value is
// ready for concurrent use.
type problems struct {
	mu     sync.Mutex
	failed map[string]time.Time
	// text describes the first failure. It stays the same, so that the orchestrator does not store every variation.
	text string
}

// record notes the outcome of a write and returns err.
func (p *problems) record(purpose string, err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	if err == nil {
		delete(p.failed, purpose)
		return nil
	}

	if len(p.failed) == 0 {
		p.failed = map[string]time.Time{}
		p.text = heartbeatText("make room in its state directory, or repair that file system (" + err.Error() + ")")
	}

	p.failed[purpose] = time.Now()
	return err
}

// current returns why the agent cannot work, or "". It forgets failed writes that have not been retried recently,
// because they are no longer needed.
func (p *problems) current() string {
	p.mu.Lock()
	defer p.mu.Unlock()

	maps.DeleteFunc(p.failed, func(_ string, at time.Time) bool { return time.Since(at) > problemLifetime })
	if len(p.failed) == 0 {
		return ""
	}

	return p.text
}
