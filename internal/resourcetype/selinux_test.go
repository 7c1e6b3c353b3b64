package resourcetype

import (
	"strings"
	"testing"
)

func TestSELinuxRuleHasOneSubjectAndOnlyItsAttributes(t *testing.T) {
	for attributes, want := range map[string]string{
		`{"boolean": "a_b", "value": false}`:             "boolean#a_b",
		`{"port": 53, "type": "a_t"}`:                    "port#53/tcp",
		`{"port": 53, "protocol": "udp", "type": "a_t"}`: "port#53/udp",
		`{"path": "/srv/a.b", "type": "a_t"}`:            "path#/srv/a.b",
		`{"type": "a_t"}`:                                "specify exactly one",
		`{"boolean": "a", "port": 1}`:                    "specify exactly one",
		`{"boolean": "../a"}`:                            "boolean must be",
		`{"boolean": "a", "type": "a_t"}`:                "type applies only",
		`{"boolean": "a", "protocol": "tcp"}`:            "protocol applies only",
		`{"port": 1, "type": "a_t", "value": true}`:      "value applies only",
		`{"port": 1}`:                                    "type must be",
		`{"port": 1, "type": "-D"}`:                      "type must be",
		`{"port": 65536, "type": "a_t"}`:                 "port must be",
		`{"path": "/srv(/.*)?", "type": "a_t"}`:          "path may contain only",
		`{"path": "/", "type": "a_t"}`:                   `path "/" must be`,
	} {
		got := selinux().IDOf("x", []byte(attributes))
		if err := Decode(got, []byte(attributes), new(SELinuxRule)); err != nil {
			got = err.Error()
		}

		if !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q, want %q", attributes, got, want)
		}
	}
}
