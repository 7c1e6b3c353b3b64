package account

import (
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// defaultKeyLifetime is the lifetime that model.KeyExpiresDefault stands for.
const defaultKeyLifetime = 90 * 24 * time.Hour

// KeyExpiry returns when an API key stops working, or the zero time for never. That can be earlier than the key's own
// date, because of the organization's maximum lifetime or because the key that created it expires.
func KeyExpiry(r state.Reader, k *model.ApplicationKeyRow) (expiry time.Time) {
	for _, key := range KeyLineage(r, k) {
		expiry = earlier(expiry, earlier(key.Expires, latestExpiry(r, key)))
	}

	return expiry
}

// latestExpiry returns the end of the organization's maximum lifetime for a key, or the zero time if there is none.
func latestExpiry(r state.Reader, k *model.ApplicationKeyRow) time.Time {
	org, ok := state.Get[model.OrganizationRow](r, k.OrgID)
	if !ok || org.MaxKeyLifetime == "" {
		return time.Time{}
	}

	lifetime, _ := model.ParseLifetime("", org.MaxKeyLifetime) // it was validated when it was stored
	return k.Issued.Add(lifetime)
}

// earlier returns the earlier of two expiration dates, where the zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}

	return a
}

// setExpiry sets a key's expiration date from the text in a request. ComodIT's client sends no date, which means as
// late as the organization allows. It returns an Invalid error if the date is malformed, in the past, or later than
// allowed.
func setExpiry(tx *state.Tx, k *model.ApplicationKeyRow, text string) error {
	latest := latestExpiry(tx, k)
	switch text {
	case "":
		k.Expires = latest
		return nil
	case model.KeyExpiresDefault:
		k.Expires = earlier(tx.Now().Add(defaultKeyLifetime), latest)
		return nil
	}

	expiry, err := parseExpiry(text, tx.Now())
	if err != nil {
		return err
	}

	if !earlier(expiry, latest).Equal(expiry) {
		return model.Errorf(model.Invalid, "expirationDate is %s, but the organization limits the lifetime of API keys, "+
			"so this key must expire by %s: specify an earlier time", text, model.FormatTime(latest))
	}

	k.Expires = expiry
	return nil
}

// parseExpiry parses a lifetime, a future time, or "never", for which it returns the zero time.
func parseExpiry(text string, now time.Time) (time.Time, error) {
	if text == model.KeyExpiresNever {
		return time.Time{}, nil
	}

	if lifetime, err := model.ParseLifetime("", text); err == nil {
		return now.Add(lifetime), nil
	}

	expiry, err := model.ParseTime("", text)
	if err != nil {
		return expiry, model.Errorf(model.Invalid,
			"expirationDate is %.40q: specify a lifetime such as 90d, a time such as 2030-01-31T00:00:00Z, or never", text)
	}

	if !expiry.After(now) {
		return expiry, model.Errorf(model.Invalid,
			"expirationDate is %s, which is in the past: specify a future time, or omit it", text)
	}

	return expiry, nil
}
