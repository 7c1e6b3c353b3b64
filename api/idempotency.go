package api

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// maxReplay is the largest response in bytes that is stored for an idempotency key.
const maxReplay = 32 << 10

// idempotencyKey is the key that a write was sent with. A write that is sent again with the same key is not repeated,
// but gets the stored response. The methods do nothing on nil, which is a write without a key.
//
// The key itself is not stored. The id of its row and the digest of the request are derived from it, and the response
// is encrypted with it. So neither a disk nor a snapshot reveals a token in a response, or helps to guess a password in
// a request.
type idempotencyKey struct {
	row      string // id
	secret   []byte // derived from the key
	target   string // digest of method, path and query
	request  string // target, and the digest of the body
	repeated bool   // a write was done with the key, so the request may only get its response
	replayed bool
	rollout  string // id of the write's rollout
}

// parseIdempotencyKey reads the request's key; nil without one.
func parseIdempotencyKey(c *call) (*idempotencyKey, error) {
	values := c.req.Header.Values(spec.HeaderIdempotencyKey)
	if len(values) == 0 {
		return nil, nil
	}

	key := values[0]
	invisible := func(r rune) bool { return r <= ' ' || r > '~' }
	if len(values) > 1 || len(key) < 16 || len(key) > 128 || strings.ContainsFunc(key, invisible) {
		return nil, model.Errorf(model.Invalid,
			"%s: give one random text of 16 to 128 visible ASCII characters, such as a UUID", spec.HeaderIdempotencyKey)
	}

	sender := ""
	if c.caller.user != nil {
		sender = "user\x00" + c.caller.user.ID
	} else {
		sender = "key\x00" + c.caller.key.ID
	}

	row := sha256.Sum256([]byte("request\x00" + sender + "\x00" + key))
	secret, err := hkdf.Key(sha256.New, []byte(key), row[:], "muster idempotency 1", 64)
	if err != nil {
		return nil, fmt.Errorf("deriving the secret of a request: %w", err)
	}

	k := &idempotencyKey{row: hex.EncodeToString(row[:]), secret: secret}
	k.target = k.digest(append([]string{c.req.Method, c.query.Encode()}, c.segs...)...)
	return k, nil
}

// digest returns a keyed digest of strings.
func (k *idempotencyKey) digest(texts ...string) string {
	return hex.EncodeToString(keyedHash(k.secret[32:], texts...))
}

// setRequest computes the digest of the request: method, path, query and body. Of an upload only the content counts,
// since the form around it differs each time.
func (k *idempotencyKey) setRequest(c *call) {
	if k != nil {
		k.request = k.target + k.digest(string(c.body))
	}
}

// stored returns the write that was done with the key, or nil.
func (k *idempotencyKey) stored(r state.Reader) *model.RequestRow {
	if k == nil {
		return nil
	}

	row, _ := orchestrate.Request(r, k.row)
	return row
}

// beginReplay restricts the request to the response of a stored write. It refuses another method, path or query.
func (k *idempotencyKey) beginReplay(row *model.RequestRow) error {
	if !strings.HasPrefix(row.Digest, k.target) {
		return errOtherRequest()
	}

	k.repeated = true
	return nil
}

// repeats reports whether the request may only get a stored response.
func (k *idempotencyKey) repeats() bool { return k != nil && k.repeated }

func errOtherRequest() error {
	return &statusError{http.StatusUnprocessableEntity, model.Errorf(model.Invalid,
		"%s: another request was sent under this key: make a new key for each request, and repeat one only with the same "+
			"method, path and body", spec.HeaderIdempotencyKey)}
}

// replayResponse returns the stored response; false if no write was done with the key.
func replayResponse(c *call, r state.Reader, k *idempotencyKey) (reply, bool, error) {
	if k == nil {
		return reply{}, false, nil
	}

	k.replayed = false
	row, ok := orchestrate.Request(r, k.row)
	switch {
	case !ok && k.repeated:
		return reply{}, true, model.Errorf(model.Conflict,
			"this request was done before, but its response is no longer stored: read the result")
	case !ok:
		return reply{}, false, nil
	case row.Digest != k.request:
		return reply{}, true, errOtherRequest()
	case row.Large:
		return reply{}, true, model.Errorf(model.Conflict,
			"this request was done before, but its response was not stored: read the result")
	}

	response := reply{status: row.Status}
	if len(row.Answer) > 0 {
		if err := checkMayReplay(c, r, k, row); err != nil {
			return reply{}, true, err
		}

		plain, err := k.open(row.Answer)
		if err != nil {
			return reply{}, true, err
		}

		kind, body, _ := bytes.Cut(plain, []byte{0})
		response.kind = string(kind)
		response.body = body
	}

	k.replayed = true
	k.rollout = row.Rollout
	return response, true, nil
}

// checkMayReplay refuses the response if its sender's rights have changed since, as the sender may not be allowed to
// see it any more. It does not matter whether the object was deleted or renamed.
func checkMayReplay(c *call, r state.Reader, k *idempotencyKey, row *model.RequestRow) error {
	if row.Rights != "" && row.Rights == k.rights(r, c.caller, row.OrgID) {
		return nil
	}

	if _, err := c.scope(r); err != nil || row.Rights == "" {
		return err
	}

	return model.Errorf(model.Conflict,
		"this request was done before; your groups have changed since, so its response is not sent again: read the result")
}

// keep stores the response and the sender's rights in the transaction of the write.
func (k *idempotencyKey) keep(tx *state.Tx, response reply, c *call, at scope) error {
	if k == nil {
		return nil
	}

	row := model.RequestRow{
		ID:      k.row,
		Digest:  k.request,
		Status:  response.status,
		Rollout: rolloutID(c),
		Sender:  c.caller.party(),
	}

	if at.org != nil {
		row.OrgID = at.org.ID
	}

	row.Rights = k.rights(tx, c.caller, row.OrgID)
	switch {
	case len(response.body) > maxReplay, c.endpoint.answersLater:
		row.Large = true
	case response.kind != "":
		aead, err := k.aead()
		if err != nil {
			return err
		}

		row.Answer = aead.Seal(nil, nil, append(append([]byte(response.kind), 0), response.body...), []byte(k.request))
	}

	return orchestrate.PutRequest(tx, row)
}

// rights returns a digest of the caller's groups in an organization, or else on the site. It uses ids, so a rename
// changes nothing.
func (k *idempotencyKey) rights(r state.Reader, who caller, orgID string) string {
	if orgID == "" {
		admin := false
		if who.user != nil {
			user, ok := state.Get[model.UserRow](r, who.user.ID)
			admin = ok && user.Admin
		}

		return k.digest("site", fmt.Sprint(admin))
	}

	texts := []string{orgID}
	groups := who.grantsOf(r, orgID).groups
	for _, id := range slices.Sorted(maps.Keys(groups)) {
		texts = append(texts, id, fmt.Sprintf("%q", slices.Sorted(slices.Values(groups[id]))))
	}

	return k.digest(texts...)
}

func (k *idempotencyKey) aead() (cipher.AEAD, error) {
	block, err := aes.NewCipher(k.secret[:32])
	if err != nil {
		return nil, fmt.Errorf("the cipher of kept responses: %w", err)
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
		return nil, fmt.Errorf("a kept response does not open: %w", err)
	}

	return plain, nil
}
