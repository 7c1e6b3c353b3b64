package model

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// BatchAll is the batch that contains every host.
const BatchAll = "all"

// Waves controls how a change is rolled out to its hosts. By default, all hosts receive it concurrently.
type Waves struct {
	Batch       string `json:"batch,omitempty"`       // hosts in one wave: "5", "10%" or BatchAll
	MaxFailures int    `json:"maxFailures,omitempty"` // no new wave starts once this many hosts have failed
	// Canary is the host that goes first, as ENVIRONMENT/HOST. Stored rows have its ID instead.
	Canary string `json:"canary,omitempty"`
	Check  string `json:"check,omitempty"` // shell command that must succeed on each host after its work
	// Soak is how long to watch each host after its check, such as "10m". The host is then checked again.
	Soak string `json:"soak,omitempty"`

	// Author is who asks for Check or an action in a request. It moves to RolloutRow.Author.
	Author Actor `json:"-"`
}

// Limits of Waves.
const (
	maxCheck = 1024 // bytes
	maxSoak  = 24 * time.Hour
)

// CheckState is a host's progress through the rollout's health check and soak period.
type CheckState string

// The states of a check.
const (
	CheckDue     CheckState = "due"
	CheckRunning CheckState = "running"
	CheckSoaking CheckState = "soaking"
	CheckPassed  CheckState = "passed"
	CheckFailed  CheckState = "failed"
	CheckSkipped CheckState = "skipped" // the host is observed, or has no machine with an agent
)

// Verifies reports whether a host has to pass a health check or a soak period after its changes.
func (w Waves) Verifies() bool { return w.Check != "" || w.Soak != "" }

// SoakTime returns Soak, or 0 if it is missing or invalid.
func (w Waves) SoakTime() time.Duration {
	d, _ := time.ParseDuration(w.Soak)
	return d
}

// Validate returns an Invalid error for the first field that is malformed or out of range. All fields are optional. It
// doesn't check that the canary host exists.
func (w Waves) Validate() error {
	if d := w.SoakTime(); w.Soak != "" && (d < time.Second || d > maxSoak || len(w.Soak) > 20) {
		return InvalidAt("waves.soak", "soak is %.40q: specify a duration from 1s to 24h, like 10m", w.Soak)
	}

	if w.Check != "" && !isValidCheck(w.Check) {
		return InvalidAt("waves.check",
			"check: specify a shell command of one line and at most %d bytes, like curl -fsS localhost/health", maxCheck)
	}

	if w.MaxFailures < 0 {
		return InvalidAt("waves.maxFailures",
			"max failures is %d: specify the number of failed hosts at which the rollout stops", w.MaxFailures)
	}

	if w.Batch == "" || w.Batch == BatchAll {
		return nil
	}

	if n, percent := w.batch(); n < 1 || (percent && n > 100) {
		return InvalidAt("waves.batch",
			"batch is %.40q: specify a number of hosts like 5, a share from 1%% to 100%%, or all", w.Batch)
	}

	return nil
}

// ValidateDefault is like Validate for the waves of an organization or an environment.
func (w Waves) ValidateDefault() error {
	if w.Canary != "" {
		return InvalidAt("waves.canary",
			"waves: a canary cannot be the default, because no host is part of every change: specify it with each request")
	}

	if w.Check != "" {
		return InvalidAt("waves.check", "waves: a check cannot be the default, because none fits every change: "+
			"declare a health check in the application, or specify the check with each request")
	}

	if err := w.Validate(); err != nil {
		return InvalidAt(FieldAtFault(err), "waves: %v", err)
	}

	return nil
}

// isValidCheck reports whether a health check command is a single non-blank line of at most maxCheck bytes.
func isValidCheck(command string) bool {
	isOneLine := utf8.ValidString(command) && !strings.ContainsFunc(command, unicode.IsControl)
	return isOneLine && strings.TrimSpace(command) != "" && len(command) <= maxCheck
}

// batch parses Batch as a number of hosts or a percentage. It returns 0 if Batch is neither.
func (w Waves) batch() (n int, percent bool) {
	text, percent := strings.CutSuffix(w.Batch, "%")
	n, err := strconv.Atoi(strings.TrimSpace(text))
	if err != nil || len(text) > 10 {
		return 0, false
	}

	return n, percent
}

// Size returns the number of hosts in one wave, given the total. A percentage is rounded down, to at least one host.
func (w Waves) Size(hosts int) int {
	n, percent := w.batch()
	switch {
	case n < 1:
		return hosts
	case percent:
		return max(hosts*n/100, 1)
	}

	return min(n, hosts)
}

// IsShare reports whether the batch is a percentage.
func (w Waves) IsShare() bool {
	_, percent := w.batch()
	return percent
}

// Stricter combines w and other into waves that respect the limits of both, for a rollout with the given number of
// hosts. If both set a canary or a check, w takes precedence.
func (w Waves) Stricter(other Waves, hosts int) Waves {
	if w == (Waves{}) || other == (Waves{}) {
		return cmp.Or(w, other)
	}

	if other.Size(hosts) < w.Size(hosts) {
		w.Batch = other.Batch
	}

	w.MaxFailures = min(w.MaxFailures, other.MaxFailures)
	w.Canary = cmp.Or(w.Canary, other.Canary)
	w.Check = cmp.Or(w.Check, other.Check)
	if other.SoakTime() > w.SoakTime() {
		w.Soak = other.Soak
	}

	return w
}

// String returns a human-readable description of the waves.
func (w Waves) String() string {
	text := fmt.Sprintf("batches of %s, max failures %d", w.Batch, w.MaxFailures)
	if w.Batch == BatchAll {
		text = "all hosts at once"
	} else if w.Batch == "1" && w.MaxFailures <= 1 {
		text = "one host at a time"
	}

	if w.Canary != "" {
		text = "first " + w.Canary + ", then " + text
	}

	if w.Check != "" {
		text += ", check " + ShellWord(w.Check)
	}

	if w.Soak != "" {
		text += ", soak " + w.Soak
	}

	return text
}
