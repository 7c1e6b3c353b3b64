package allow

import (
	"strings"
	"testing"
)

func TestListAllowsOnlyWhatItNames(t *testing.T) {
	t.Parallel()
	var l List
	if got := l.String(); got != "inventory,changes,files,patch,commands,sessions" {
		t.Errorf("the default allows %s", got)
	}

	if err := l.Set("sessions, patch"); err != nil || l.String() != "inventory,patch,sessions" {
		t.Errorf("got %s, %v", l, err)
	}

	if err := l.Check(Commands); err == nil || !strings.Contains(err.Error(), "does not allow commands") {
		t.Errorf("commands: %v", err)
	}

	for _, text := range []string{"", "patch,", "all", "Patch"} {
		if err := new(List).Set(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}
