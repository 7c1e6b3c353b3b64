package bus

import (
	"math/rand/v2"
	"time"
)

// backoff returns random pauses between zero and a limit that doubles ("full jitter"), so that agents that
// lost the same node do not reconnect at the same time.
type backoff struct {
	first, limit time.Duration
	attempt      int
}

// next returns the pause before the next attempt.
func (b *backoff) next() time.Duration {
	ceiling := b.limit
	if b.attempt < 32 {
		if d := b.first << b.attempt; d > 0 && d < b.limit {
			ceiling = d
		}

		b.attempt++
	}

	return rand.N(ceiling + 1)
}

// repeat makes the next pause use the same upper bound as the last one, instead of doubling it.
func (b *backoff) repeat() { b.attempt = max(0, b.attempt-1) }

// reset starts again with the first limit.
func (b *backoff) reset() { b.attempt = 0 }
