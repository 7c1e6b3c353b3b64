package resource

import "context"

type concurrencyKey struct{}

// WithConcurrency returns a context for which ConcurrencyOf returns hosts.
func WithConcurrency(ctx context.Context, hosts int) context.Context {
	return context.WithValue(ctx, concurrencyKey{}, hosts)
}

// ConcurrencyOf returns how many hosts, including this one, may be carrying out the current change at the same time.
// It returns 0 if that is unknown, as it is when the agent corrects drift by itself.
func ConcurrencyOf(ctx context.Context) int {
	hosts, _ := ctx.Value(concurrencyKey{}).(int)
	return hosts
}
