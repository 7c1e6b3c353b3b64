package playbooks

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/resourcetype"
)

func TestDiffMasksWhatReplacesASecret(t *testing.T) {
	phrase, diff := compareTexts("/etc/redis.conf", "port 1\nrequirepass ***\n", "port 2\nrequirepass=hunter2\n")
	if phrase != "content differs (+2 −2)" || strings.Contains(diff, "hunter2") || !strings.Contains(diff, "+port 2\n") {
		t.Errorf("%s\n%s", phrase, diff)
	}
}

func FuzzParseEvents(f *testing.F) {
	f.Add(`{"call": {"kind": "path", "path": "/a", "module": "copy", "changed": true}}
		{"refusal": "a"} {"dormant": "b"}
		{"call": {"kind": "service", "names": []}} {"task": {"name": "a", "status": "changed"}} {"task"`)
	f.Fuzz(func(t *testing.T, events string) {
		r, err := parseEvents(strings.NewReader(events))
		if err != nil {
			return
		}

		tasks := r.tasks
		w := &wanted{secrets: resourcetype.Secrets{Texts: []string{"secret"}}}
		collectClaims(tasks)
		listFindings(&record{}, w, tasks)
		if c := measureCoverage(&record{}, w, tasks, tasks); c.Watched.Count > 0 {
			t.Errorf("%d tasks are watched without any subject", c.Watched.Count)
		}
	})
}
