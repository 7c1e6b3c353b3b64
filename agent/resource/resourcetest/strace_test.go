package resourcetest

import (
	"slices"
	"testing"
)

func TestLogOfGoTestIsNotMadeToFail(t *testing.T) {
	calls := parseCalls(`write(3</tmp/go-build1/b1/testlog.txt>, "open /etc/a"..., 4096) = 4096
write(4</etc/a>, "x", 1) = 1`)
	if want := []call{{name: "write", path: "/etc/a", nth: 1}}; !slices.Equal(calls, want) {
		t.Errorf("calls = %v, want %v", calls, want)
	}
}
