package resourcetype

// The default and the limit of the attribute startTimeout of services and containers, in seconds.
const (
	DefaultStartTimeout = 60
	MaxStartTimeout     = 600
)

// Unhealthy is a key in an observed state. Its value says why a running service or container doesn't work, and may
// quote its health check.
const Unhealthy = "unhealthy"

// Restarted is the output of a step that had nothing to change about its service, and has only restarted it.
const Restarted = "restarted"
