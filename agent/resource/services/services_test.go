package services_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/services"
	"github.com/muster-hq/muster/agent/sys"
)

var (
	_ resource.Watcher = (*services.Type)(nil)
	_ resource.Actor   = (*services.Type)(nil)
)

func TestUnavailableUnderRoot(t *testing.T) {
	m, err := sys.New(sys.Options{Root: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	c := services.New(m, services.Options{})
	_, err1 := c.Check(t.Context(), "x", nil)
	_, err2 := c.Act(t.Context(), "x", resource.Action{Verb: "restart"})
	for _, err := range []error{err1, err2, c.Watch(t.Context(), []string{"x"}, func(string) {})} {
		if !errors.Is(err, resource.ErrUnavailable) {
			t.Errorf("error = %v, want ErrUnavailable", err)
		}
	}
}

func TestMissingBusIsAnError(t *testing.T) {
	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	c := services.New(m, services.Options{Provider: "systemd", Bus: "unix:path=" + t.TempDir() + "/none"})
	if _, err := c.Check(t.Context(), "x", nil); err == nil ||
		!strings.Contains(err.Error(), "systemd cannot be reached") {
		t.Errorf("Check = %v", err)
	}

	for id, text := range map[string]string{
		"":                       "name of a service",
		"-x":                     "name of a service",
		"a b":                    "name of a service",
		"../x":                   "name of a service",
		strings.Repeat("x", 300): "name of a service",
	} {
		if _, err := c.Check(t.Context(), id, nil); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("Check(%q) = %v", id, err)
		}
	}

	if _, err := c.Act(t.Context(), "x", resource.Action{Verb: "stop"}); err == nil ||
		!strings.Contains(err.Error(), `"restart" and "reload"`) {
		t.Errorf("Act(stop) = %v", err)
	}

	if _, err := c.Act(t.Context(), "x", resource.Action{Verb: "restart", Args: json.RawMessage(`{"now":true}`)}); err ==
		nil || !strings.Contains(err.Error(), `unknown attribute "now"`) {
		t.Errorf("Act with arguments = %v", err)
	}
}
