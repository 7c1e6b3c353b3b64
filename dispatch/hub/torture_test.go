//go:build torture

package hub

import (
	"strings"
	"testing"
	"time"
)

func TestMatchTopicIsFast(t *testing.T) {
	pattern := strings.Split(strings.Repeat("#.a.", 40)+"b", ".")
	words := strings.Split(strings.Repeat("a.", 100)+"a", ".")
	start := time.Now()
	if matchTopic(pattern, words) {
		t.Error("it matched")
	}

	if d := time.Since(start); d > time.Second {
		t.Errorf("it took %s", d)
	}
}
