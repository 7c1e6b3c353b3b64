package buildinfo

import (
	"runtime/debug"
	"testing"
)

func TestLinkedVersionTakesPrecedence(t *testing.T) {
	if got := Version("1.2.3"); got != "1.2.3" {
		t.Errorf("got %q, want 1.2.3", got)
	}
}

func TestModuleVersionIsSpelledLikeARelease(t *testing.T) {
	for recorded, want := range map[string]string{"v0.1.0": "0.1.0", "(devel)": "dev", "": "dev"} {
		if got := moduleVersion(&debug.BuildInfo{Main: debug.Module{Version: recorded}}); got != want {
			t.Errorf("%q: got %q, want %q", recorded, got, want)
		}
	}
}
