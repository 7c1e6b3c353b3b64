package model_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestHostnameIsValid(t *testing.T) {
	for name, want := range map[string]string{
		"Web_1 (é)":                    "web-1",
		"db.example.org":               "db.example.org",
		"-a-..-b.":                     "a.b",
		"é":                            "host",
		strings.Repeat("a", 70):        strings.Repeat("a", 63),
		strings.Repeat("a", 62) + ".b": strings.Repeat("a", 62),
	} {
		if got := model.Hostname(name); got != want {
			t.Errorf("%q gives %q, want %q", name, got, want)
		}
	}
}
