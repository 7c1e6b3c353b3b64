package auth

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/crypto/argon2"

	"github.com/muster-hq/muster/internal/limits"
)

// Hasher hashes passwords with argon2id. The zero value uses 19 MiB and two passes, the lowest cost that OWASP
// recommends. That suits two cores that also run Raft.
type Hasher struct {
	MemoryKiB uint32 // replaces the 19 MiB, so that tests need not pay for each login
}

func (h Hasher) memory() uint32 { return cmp.Or(h.MemoryKiB, 19456) }

// prefix returns the prefix of stored hashes in PHC format. A change of the cost changes the prefix.
func (h Hasher) prefix() string { return fmt.Sprintf("$argon2id$v=19$m=%d,t=2,p=1$", h.memory()) }

func encode64(b []byte) string { return base64.RawStdEncoding.EncodeToString(b) }

func (h Hasher) derive(password string, salt []byte) string {
	return encode64(argon2.IDKey([]byte(password), salt, 2, h.memory(), 1, 32))
}

// Hash returns the hash to store for a password.
func (h Hasher) Hash(password string) string {
	salt := make([]byte, 16)
	_, _ = rand.Read(salt) // never fails: crypto/rand would end the program
	return h.prefix() + encode64(salt) + "$" + h.derive(password, salt)
}

// Verify reports whether password matches a stored hash. An invalid hash, or one of another cost, matches nothing.
func (h Hasher) Verify(stored, password string) bool {
	rest, ours := strings.CutPrefix(stored, h.prefix())
	text, want, _ := strings.Cut(rest, "$")
	salt, err := base64.RawStdEncoding.DecodeString(text)
	return ours && err == nil && len(salt) == 16 &&
		subtle.ConstantTimeCompare([]byte(h.derive(password, salt)), []byte(want)) == 1
}

// HashPassword returns the hash to store for a password, at the default cost.
func HashPassword(password string) string { return Hasher{}.Hash(password) }

// VerifyPassword reports whether password matches a stored hash of the default cost.
func VerifyPassword(stored, password string) bool { return Hasher{}.Verify(stored, password) }

// cacheTTL is how long a match is cached.
const cacheTTL = time.Minute

// Passwords hashes and verifies passwords, and caches successful checks for a minute. The cache only holds HMACs with a
// per-process key.
//
// Each hash costs 19 MiB and tens of milliseconds, so only a few are computed concurrently, and client addresses are
// served round-robin. Addresses from which the account has logged in before have their own queue, so that an attack
// doesn't delay regular users. Passwords is safe for concurrent use.
type Passwords struct {
	hasher        Hasher
	secret        []byte
	decoy         string
	known, others *limits.Slots
	now           func() time.Time

	mu   sync.Mutex
	seen *simplelru.LRU[[sha256.Size]byte, time.Time] // expiry of each match
}

// NewPasswords returns a verifier. now is the clock of the cache; nil means time.Now.
func NewPasswords(h Hasher, l limits.Limits, now func() time.Time) *Passwords {
	if now == nil {
		now = time.Now
	}

	random := make([]byte, 32)
	_, _ = rand.Read(random)
	seen, _ := simplelru.NewLRU[[sha256.Size]byte, time.Time](1024, nil) // only fails for a size below 1
	slots := func() *limits.Slots { return limits.NewSlots(l.Passwords, 1, l.PasswordsWaiting) }
	return &Passwords{
		hasher: h,
		secret: random,
		decoy:  h.prefix() + encode64(random[:16]) + "$",
		known:  slots(),
		others: slots(),
		now:    now,
		seen:   seen,
	}
}

// Remembers reports whether password matched the stored hash of user within the last minute.
func (p *Passwords) Remembers(user, stored, password string) bool {
	return stored != "" && p.isCached(p.cacheKey(user, stored, password))
}

// Hash returns the hash to store for a password. from is the client's address, which determines its place in the queue.
// The error is a *DelayError if the queue is full, or wraps ctx's error.
func (p *Passwords) Hash(ctx context.Context, from netip.Addr, password string) (string, error) {
	release, err := p.acquireSlot(ctx, &Attempt{from: from})
	if err != nil {
		return "", err
	}
	defer release()
	return p.hasher.Hash(password), nil
}

// acquireSlot waits until a hash may be computed for an attempt; nil is one from an unknown address.
func (p *Passwords) acquireSlot(ctx context.Context, a *Attempt) (release func(), err error) {
	slots := p.others
	if a == nil {
		a = &Attempt{}
	} else if a.known {
		slots = p.known
	}

	release, err = slots.Acquire(ctx, limits.Network(a.from))
	if errors.Is(err, limits.ErrBusy) {
		return nil, &DelayError{time.Second}
	}

	if err != nil {
		return nil, fmt.Errorf("waiting to hash a password: %w", err)
	}

	return release, nil
}

// Verify reports whether password matches the user's stored hash. a is the attempt from Guard.BeginAttempt, and may be
// nil. Pass an empty hash for an unknown user: Verify then checks a decoy, so that the response time doesn't reveal
// whether the user exists. The error is a *DelayError if the queue is full, or wraps ctx's error.
func (p *Passwords) Verify(ctx context.Context, a *Attempt, user, stored, password string) (bool, error) {
	key := p.cacheKey(user, stored, password)
	if stored != "" && p.isCached(key) {
		return true, nil
	}

	release, err := p.acquireSlot(ctx, a)
	if err != nil {
		return false, err
	}
	defer release()

	if stored != "" && p.isCached(key) { // a concurrent request may have verified it while this one waited
		return true, nil
	}

	if stored == "" {
		return p.hasher.Verify(p.decoy, password), nil // always false
	}

	if !p.hasher.Verify(stored, password) {
		return false, nil
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.seen.Add(key, p.now().Add(cacheTTL))
	return true, nil
}

// cacheKey returns the cache key of a match. It includes the stored hash, so a new password invalidates the match.
func (p *Passwords) cacheKey(user, stored, password string) [sha256.Size]byte {
	mac := hmac.New(sha256.New, p.secret)
	for _, s := range []string{user, stored, password} {
		_, _ = fmt.Fprintf(mac, "%d:%s", len(s), s)
	}

	return [sha256.Size]byte(mac.Sum(nil))
}

func (p *Passwords) isCached(id [sha256.Size]byte) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	until, ok := p.seen.Get(id)
	return ok && p.now().Before(until)
}
