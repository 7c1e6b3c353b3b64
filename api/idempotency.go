package api

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxReplay is the largest response in bytes that is stored for an idempotency key.
const maxReplay = 32 << 10

// idempotencyKey is the key that a client sent with a change. If the change is sent again with the same key, it is not
// repeated, and the client receives the stored response. A nil *idempotencyKey stands for a request without a key.
//
// The key itself is not stored. The id of its row and the digest of the request are derived from it, and the response
// is encrypted with it. So neither a disk nor a snapshot reveals a token in a response, or helps to guess a password in
// a request.
type idempotencyKey struct {
	row      string // id
	secret   []byte // derived from the key
	target   string // digest of method, path and query
	request  string // target, and the digest of the body
	repeated bool   // the key was used before, so the request may only receive the stored response
	replayed bool
	rollouts []string // IDs of the write's rollouts
}

// parseIdempotencyKey returns the request's idempotency key, or nil if it has none. It returns Invalid for a malformed
// key.
//
// A client sends such a key so that retrying a change does not make it twice.
func parseIdempotencyKey(c *call) (*idempotencyKey, error) {
	values := c.req.Header.Values(spec.HeaderIdempotencyKey)
	if len(values) == 0 {
		return nil, nil
	}

	key := values[0]
	invisible := func(r rune) bool { return r <= ' ' || r > '~' }
	if len(values) > 1 || len(key) < 16 || len(key) > 128 || strings.ContainsFunc(key, invisible) {
		return nil, model.Errorf(model.Invalid,
			"%s: specify one random string of 16 to 128 visible ASCII characters, such as a UUID", spec.HeaderIdempotencyKey)
	}

	// The row's id includes the caller, so that two callers who choose the same key don't affect each other.
	sender := ""
	if c.caller.user != nil {
		sender = "user\x00" + c.caller.user.ID
	} else {
		sender = "key\x00" + c.caller.key.ID
	}

	row := sha256.Sum256([]byte("request\x00" + sender + "\x00" + key))

	// The first half of the secret encrypts the stored response, and the second half is the key for digests of the
	// request.
	secret, err := hkdf.Key(sha256.New, []byte(key), row[:], "muster idempotency 1", 64)
	if err != nil {
		return nil, fmt.Errorf("deriving the secret of a request: %w", err)
	}

	k := &idempotencyKey{row: hex.EncodeToString(row[:]), secret: secret}
	k.target = k.digest(append([]string{c.req.Method, c.query.Encode()}, c.segments...)...)
	return k, nil
}

// digest returns a keyed digest of strings.
func (k *idempotencyKey) digest(texts ...string) string {
	return hex.EncodeToString(keyedHash(k.secret[32:], texts...))
}

// setRequest computes the digest of the method, path, query and body. For an upload only the file's content counts,
// because the form around it differs each time.
func (k *idempotencyKey) setRequest(c *call) {
	if k != nil {
		k.request = k.target + k.digest(string(c.body))
	}
}

// stored returns the record of the request that used the key, or nil.
func (k *idempotencyKey) stored(r state.Reader) *model.RequestRow {
	if k == nil {
		return nil
	}

	row, _ := orchestrate.Request(r, k.row)
	return row
}

// beginReplay restricts the request to receiving the stored response in row. It fails if the method, path or query
// differs from the first request's.
func (k *idempotencyKey) beginReplay(row *model.RequestRow) error {
	if !strings.HasPrefix(row.Digest, k.target) {
		return errOtherRequest()
	}

	k.repeated = true
	return nil
}

// isRepeat reports whether the request may only get a stored response.
func (k *idempotencyKey) isRepeat() bool { return k != nil && k.repeated }

func errOtherRequest() error {
	return &statusError{http.StatusUnprocessableEntity, model.Errorf(model.Invalid,
		"%s: another request was sent under this key: make a new key for each request, and repeat one only with the same "+
			"method, path and body", spec.HeaderIdempotencyKey)}
}

// replayResponse looks for an earlier request with the same idempotency key. If it returns true, the change must not
// run, and the result is the stored response or an error: the key was used for a different request, the response was
// not kept, or the caller may no longer see it.
func replayResponse(c *call, r state.Reader, key *idempotencyKey) (reply, bool, error) {
	if key == nil {
		return reply{}, false, nil
	}

	// The transaction may be repeated, so discard the result of an earlier run.
	key.replayed = false
	row, ok := orchestrate.Request(r, key.row)
	switch {
	// The request skipped its permission check because the key was known, so it must not run now that the record is gone.
	case !ok && key.repeated:
		return reply{}, true, model.Errorf(model.Conflict,
			"this request was done before, but its response is no longer stored: read the result")
	case !ok:
		return reply{}, false, nil
	case row.Digest != key.request:
		return reply{}, true, errOtherRequest()
	case row.Large:
		return reply{}, true, model.Errorf(model.Conflict,
			"this request was done before, but its response was not stored: read the result")
	}

	response := reply{status: row.Status}
	if len(row.Answer) > 0 {
		if err := checkMayReplay(c, r, key, row); err != nil {
			return reply{}, true, err
		}

		plain, err := key.open(row.Answer)
		if err != nil {
			return reply{}, true, err
		}

		// The stored form is the content type, a zero byte, and the body.
		kind, body, _ := bytes.Cut(plain, []byte{0})
		response.kind = string(kind)
		response.body = body
	}

	key.replayed = true
	key.rollouts = row.Rollouts
	return response, true, nil
}

// checkMayReplay refuses to replay a response if the caller's groups have changed, because the caller may no longer be
// allowed to see it. It does not matter whether the object has been deleted or renamed.
func checkMayReplay(c *call, r state.Reader, k *idempotencyKey, row *model.RequestRow) error {
	if row.Rights != "" && row.Rights == k.permissionDigest(r, c.caller, row.OrgID) {
		return nil
	}

	if _, err := c.scope(r); err != nil || row.Rights == "" {
		return err
	}

	return model.Errorf(model.Conflict,
		"this request was done before; your groups have changed since, so its response is not sent again: read the result")
}

// store saves the encrypted response in the request's transaction, so that a retry with the same idempotency key
// receives it again. It includes a digest of the caller's groups for checkMayReplay. If the response is too large or is
// made after the commit, it records only that the request was done. It does nothing if k is nil, which means that the
// request has no key.
func (k *idempotencyKey) store(tx *state.Tx, response reply, c *call, at scope) error {
	if k == nil {
		return nil
	}

	row := model.RequestRow{
		ID:       k.row,
		Digest:   k.request,
		Status:   response.status,
		Rollouts: rolloutIDs(c),
		Sender:   c.caller.party(),
	}

	if at.org != nil {
		row.OrgID = at.org.ID
	}

	row.Rights = k.permissionDigest(tx, c.caller, row.OrgID)
	switch {
	case len(response.body) > maxReplay, c.endpoint.respondsLater:
		row.Large = true
	case response.kind != "":
		aead, err := k.aead()
		if err != nil {
			return err
		}

		// The plaintext is the content type, a zero byte, and the body. The request's digest is authenticated with it.
		row.Answer = aead.Seal(nil, nil, append(append([]byte(response.kind), 0), response.body...), []byte(k.request))
	}

	return orchestrate.PutRequest(tx, row)
}

// permissionDigest returns a digest of the caller's permissions in an organization, or for an empty orgID, of whether
// the caller is a cluster administrator. It uses ids, so a rename does not change it.
func (k *idempotencyKey) permissionDigest(r state.Reader, who caller, orgID string) string {
	if orgID == "" {
		admin := false
		if who.user != nil {
			user, ok := state.Get[model.UserRow](r, who.user.ID)
			admin = ok && user.Admin
		}

		return k.digest("site", fmt.Sprint(admin))
	}

	var texts []string
	grants := who.grantsOf(r, orgID)
	for _, level := range grants.Levels() {
		texts = append(texts, fmt.Sprint(level, grants.At(level.EnvID, level.HostID)))
	}

	slices.Sort(texts)
	return k.digest(append(texts, orgID)...)
}

func (k *idempotencyKey) aead() (cipher.AEAD, error) {
	block, err := aes.NewCipher(k.secret[:32])
	if err != nil {
		return nil, fmt.Errorf("create the cipher for stored responses: %w", err)
	}

	return cipher.NewGCMWithRandomNonce(block)
}

func (k *idempotencyKey) open(sealed []byte) ([]byte, error) {
	aead, err := k.aead()
	if err != nil {
		return nil, err
	}

	plain, err := aead.Open(nil, nil, sealed, []byte(k.request))
	if err != nil {
		return nil, fmt.Errorf("decrypt a stored response: %w", err)
	}

	return plain, nil
}
