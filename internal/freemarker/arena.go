package freemarker

// arena allocates values that share a lifetime in batches, because parsing a template creates hundreds of small
// objects. The zero value is ready to use.
type arena[T any] struct {
	batch []T
	used  int // values in closed lists
}

// Batches start small and double up to a maximum, so that small templates waste little memory and large templates need
// few allocations.
const (
	minBatch = 8
	maxBatch = 32
)

// next returns a pointer to a new zero value.
func (a *arena[T]) next() *T {
	a.reserve(1)
	a.batch = a.batch[:len(a.batch)+1]
	return &a.batch[len(a.batch)-1]
}

// open returns an empty slice to append to. The caller must pass the result to close before using the arena again.
func (a *arena[T]) open() []T {
	a.reserve(4) // enough for most lists; append moves a longer list out of the arena
	return a.batch[len(a.batch):]
}

// close reserves the memory of a slice that open returned, if the slice still lives in the current batch. It returns
// the slice without spare capacity.
func (a *arena[T]) close(list []T) []T {
	a.used += len(list)
	if free := a.batch[len(a.batch):cap(a.batch)]; len(list) > 0 && len(list) <= len(free) && &list[0] == &free[0] {
		a.batch = a.batch[:len(a.batch)+len(list)]
	}

	return list[:len(list):len(list)]
}

// reserve starts a new batch unless the current batch has room for n values.
func (a *arena[T]) reserve(n int) {
	if cap(a.batch)-len(a.batch) < n {
		a.batch = make([]T, 0, min(max(minBatch, 2*cap(a.batch)), maxBatch))
	}
}
