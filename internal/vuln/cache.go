package vuln

import "sync"

// maxCacheBytes limits the results that a table keeps. Machines choose what they report, so they could add any number.
const maxCacheBytes = 128 << 20

// cache keeps the results of a table, and so is discarded with it. The zero value is ready, and safe for concurrent
// use.
type cache struct {
	mu     sync.RWMutex
	values map[any]any
	bytes  int
}

// cached returns the value for a key. If there is none, it calls compute, which also returns an estimate of the value's
// size in bytes. Each type of value needs its own type of key.
func cached[K comparable, V any](c *cache, key K, compute func() (V, int)) V {
	c.mu.RLock()
	value, ok := c.values[key].(V)
	c.mu.RUnlock()
	if ok {
		return value
	}

	value, size := compute()

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.values == nil || c.bytes+size > maxCacheBytes {
		c.values = map[any]any{}
		c.bytes = 0
	}

	const entryBytes = 200
	c.values[key] = value
	c.bytes += size + entryBytes
	return value
}
