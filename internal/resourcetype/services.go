package resourcetype

import (
	"cmp"
	"errors"
	"strings"
	"time"

	"github.com/muster-hq/muster/internal/pattern"
)

// Service is a service that runs or is stopped.
type Service struct {
	// Enabled is whether the service runs now and starts at boot. With null, the service is left unchanged, and
	// only `notify` and handlers restart it. The default is true in YAML, and null in JSON.
	Enabled *bool `json:"enabled,omitzero"`

	// Running is whether the service runs now. If it is set, `enabled` only controls starting at boot.
	Running *bool `json:"running,omitzero"`
	// Health is a shell command that exits with status 0 if the service works. It runs as root, after each start or
	// reload and then every 30 seconds.
	Health string `json:"health,omitzero"`
	// StartTimeout is the number of seconds within which the service must start and pass `health`, up to 600. The
	// default is 60 for `health`, and the unit's own timeout for the start.
	StartTimeout *int `json:"startTimeout,omitzero"`
}

// Runs returns whether the service should run now, or nil if that is left as it is.
func (s *Service) Runs() *bool { return cmp.Or(s.Running, s.Enabled) }

// HasHealthRule reports whether the service specifies Health or StartTimeout.
func (s *Service) HasHealthRule() bool { return s.Health != "" || s.StartTimeout != nil }

// Timeout returns StartTimeout as a duration, or 0 if it is not set.
func (s *Service) Timeout() time.Duration {
	return time.Duration(*cmp.Or(s.StartTimeout, new(0))) * time.Second
}

const maxHealthBytes = 1024

var serviceName = pattern.Lazy(`^[A-Za-z0-9_][A-Za-z0-9:_.@\\-]{0,239}$`)

// Validate implements Validator. The id is the service's name.
func (s *Service) Validate(id string) error {
	switch {
	case !serviceName().MatchString(id):
		return errors.New(`the name cannot be used on a machine: use letters, digits and - . _ : @ \`)
	case s.StartTimeout != nil && (*s.StartTimeout < 1 || *s.StartTimeout > MaxStartTimeout):
		return about("startTimeout").errorf("startTimeout must be 1 to %d seconds", MaxStartTimeout)
	case len(s.Health) > maxHealthBytes || strings.ContainsRune(s.Health, 0):
		return about("health").errorf(
			"health has a NUL character or more than %d bytes: put it into a script", maxHealthBytes)
	}

	return nil
}

// The default and the limit of the attribute startTimeout of services and containers, in seconds.
const (
	DefaultStartTimeout = 60
	MaxStartTimeout     = 600
)

// Unhealthy is a key in an observed state. Its value says why a running service or container doesn't work, and may
// quote its health check.
const Unhealthy = "unhealthy"

// LogWarningPrefix starts the line of a step's output that quotes the first error which a working service has logged.
const LogWarningPrefix = "warning: errors in the log of "
