package agent

import (
	"testing"
	"time"
)

// An agent that was killed may hold its lock for a moment.
func TestOpenStateWaitsForLock(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first, err := OpenState(dir)
	if err != nil {
		t.Fatal(err)
	}

	closed := make(chan error, 1)
	time.AfterFunc(100*time.Millisecond, func() { closed <- first.Close() })
	second, err := OpenState(dir)
	if err != nil {
		t.Fatalf("a lock that was released after 100 ms: %v", err)
	}
	defer second.Close()
	if err := <-closed; err != nil {
		t.Fatal(err)
	}
}
