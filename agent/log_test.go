package agent

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource"
)

func TestLogHasNoOutputOfPrograms(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		f, err := os.Create(filepath.Join(s.t.TempDir(), "log"))
		s.must(err)
		defer f.Close()

		s.log = slog.New(slog.NewTextHandler(f, nil))
		s.restart()
		failing := func(calls ...string) {
			s.files.mu.Lock()
			defer s.files.mu.Unlock()
			s.files.hook = func(call, _ string) error {
				if !strings.Contains(strings.Join(calls, " "), call) {
					return nil
				}

				return fmt.Errorf("hunter2: %w", &resource.ExitError{Code: 3, Stderr: "+ login hunter2"})
			}
		}

		failing("apply", "act")
		s.send(s.order(2, act("files", "/run", "run")))
		s.files.set("/a", "2")
		advanceTime(time.Minute)
		failing("check")
		s.files.set("/b", "2")
		advanceTime(time.Minute)
		s.stop()
		log, err := os.ReadFile(f.Name())
		s.must(err)
		for _, part := range []string{
			"resource=/run status=error",
			`resource=/a error="exited with status 3"`,
			"could not be checked",
		} {
			if !strings.Contains(string(log), part) || strings.Contains(string(log), "hunter2") {
				s.t.Fatalf("the log lacks %q, or has the secret:\n%s", part, log)
			}
		}
	})
}

func TestRestartThatAFailedChangeOwesIsMadeByTheNextApply(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.services.running["s"] = true
	s.start()
	broken := apply("files", "/b", "1")
	service := apply("services", "s", "")
	broken.Fail = "broken"
	service.Restart = []int{0}
	s.send(s.order(1, apply("files", "/a", "1"), broken, service))
	s.send(s.order(2, apply("services", "s", "")))
	s.send(s.order(3, apply("services", "s", "")))
	s.outcome("order-3")
	if s.services.actCount("restart s") != 1 {
		t.Errorf("the service was restarted %d times, want once", s.services.actCount("restart s"))
	}
}
