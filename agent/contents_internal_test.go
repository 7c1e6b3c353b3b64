package agent

import (
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
)

func TestOnlyNewContentsWakeTheExecutor(t *testing.T) {
	c, err := openContents(t.TempDir(), false)
	if err != nil {
		t.Fatal(err)
	}

	whole := wire.WholeContent([]byte("whole"))
	empty := wire.WholeContent(nil)
	start := wire.Content{Digest: wire.Digest([]byte("ab")), Size: 2, Data: []byte("a")}
	end := wire.Content{Digest: start.Digest, Size: 2, Offset: 1, Data: []byte("b")}
	for i, message := range []struct {
		parts []wire.Content
		isNew bool
	}{
		{[]wire.Content{whole, start}, true},
		{[]wire.Content{whole, start}, false},
		{[]wire.Content{end}, true},
		{[]wire.Content{end}, false},
		{[]wire.Content{empty, whole}, true},
	} {
		changed := c.changed()
		if err := c.put(message.parts...); err != nil {
			t.Fatal(err)
		}

		if hasWoken := c.changed() != changed; hasWoken != message.isNew {
			t.Errorf("message %d: woke the executor: %v, want %v", i, hasWoken, message.isNew)
		}
	}
}
