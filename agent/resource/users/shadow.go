package users

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/accounts"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// expired is the expiry of a locked account. Unlike a locked password, it also refuses SSH keys and cron jobs.
const expired = "1"

// agingField is a field of shadow(5) for password aging.
type agingField struct {
	attribute string
	flag      string // of chage
	want      *int
	value     *string
}

// agingFields pairs the declared values in w with the fields of s.
func agingFields(w resourcetype.User, s *sys.Shadow) []agingField {
	return []agingField{
		{"passwordMinDays", "--mindays", w.PasswordMinDays, &s.MinDays},
		{"passwordMaxDays", "--maxdays", w.PasswordMaxDays, &s.MaxDays},
		{"passwordWarnDays", "--warndays", w.PasswordWarnDays, &s.WarnDays},
		{"passwordInactiveDays", "--inactive", w.PasswordInactiveDays, &s.InactiveDays},
	}
}

func isPasswordLocked(hash string) bool {
	return strings.HasPrefix(hash, "!") || strings.HasPrefix(hash, "*")
}

// hasPassword reports whether a hash is the hash of a password, even a locked one.
func hasPassword(hash string) bool { return strings.Trim(hash, "!*") != "" }

func lockedHash(hash string) string {
	if isPasswordLocked(hash) {
		return hash
	}

	return "!" + hash
}

// unlockedHash is the inverse of lockedHash, except that it never allows logging in without a password.
func unlockedHash(hash string) string {
	if !hasPassword(hash) {
		return hash
	}

	return strings.TrimPrefix(hash, "!")
}

// planShadow returns a user's entry in /etc/shadow, and the entry that w asks for.
func (c *Type) planShadow(id string, w resourcetype.User) (current, desired sys.Shadow, err error) {
	current, err = c.sys.Shadow(id)
	registry, registryErr := accounts.ReadRegistry(c.sys)
	if err := errors.Join(err, registryErr); err != nil {
		return sys.Shadow{}, sys.Shadow{}, err
	}

	// The agent has locked the account in place of removing it, and now an application declares it again.
	desired = current
	if before, ok := registry.Locked[id]; ok {
		if current.Expiry == expired {
			desired.Expiry = before.Expiry
		}

		if !before.PasswordLocked {
			desired.Hash = unlockedHash(desired.Hash)
		}
	}

	return current, withAttributes(desired, w), nil
}

// withAttributes returns s with the attributes that w declares.
func withAttributes(s sys.Shadow, w resourcetype.User) sys.Shadow {
	if w.AccountLocked != nil && !*w.AccountLocked {
		s.Hash = unlockedHash(s.Hash)
		if s.Expiry == expired {
			s.Expiry = ""
		}
	}

	if w.Password != "" && !(w.KeepPassword && hasPassword(s.Hash)) {
		s.Hash = w.Password
	}

	if w.Expires != "" {
		s.Expiry, _ = resourcetype.ExpiryDay(w.Expires) // parse has validated it
	}

	if w.IsLocked() {
		s.Hash = lockedHash(s.Hash)
		s.Expiry = expired
	}

	for _, field := range agingFields(w, &s) {
		if field.want != nil && *field.want < 0 {
			*field.value = ""
		} else if field.want != nil {
			*field.value = strconv.Itoa(*field.want)
		}
	}

	return s
}

// compareShadow adds the differences between two entries to d. It never shows a password hash.
func compareShadow(d *resource.Diff, current, desired sys.Shadow) {
	isLocked := current.Expiry == expired
	wantsLock := desired.Expiry == expired
	switch {
	case isLocked != wantsLock:
		d.Add("accountLocked", wantsLock, isLocked)
	case current.Expiry != desired.Expiry:
		d.Add("expires", resourcetype.ExpiryDate(desired.Expiry), resourcetype.ExpiryDate(current.Expiry))
	}

	followsLock := isLocked != wantsLock && unlockedHash(current.Hash) == unlockedHash(desired.Hash)
	if current.Hash != desired.Hash && !followsLock {
		d.Add("passwordHash", "***", "***")
	}

	days := func(field agingField) int {
		number, _ := strconv.Atoi(cmp.Or(*field.value, "-1")) // the tools have written it
		return number
	}

	found := agingFields(resourcetype.User{}, &current)
	for i, field := range agingFields(resourcetype.User{}, &desired) {
		if *field.value != *found[i].value {
			d.Add(field.attribute, days(field), days(found[i]))
		}
	}
}

// applyShadow gives an existing account the entry that w asks for. A lock that is in place of a removal ends.
func (c *Type) applyShadow(ctx context.Context, t tools, id string, w resourcetype.User) error {
	current, desired, err := c.planShadow(id, w)
	if err != nil {
		return err
	}

	if err := c.setShadow(ctx, t, id, current, desired); err != nil {
		return err
	}

	if w.IsLocked() {
		u, _, err := c.sys.LookupUser(ctx, id)
		if err != nil {
			return err
		}

		if err := c.endSessions(ctx, u); err != nil {
			return err
		}
	}

	return c.forgetLock(id)
}

// setShadow changes a user's entry. The expiry comes first, so that an expired account is never open.
func (c *Type) setShadow(ctx context.Context, t tools, id string, from, to sys.Shadow) error {
	var flags []string
	if from.Expiry != to.Expiry {
		flags = append(flags, "--expiredate", cmp.Or(to.Expiry, "-1"))
	}

	old := agingFields(resourcetype.User{}, &from)
	for i, field := range agingFields(resourcetype.User{}, &to) {
		if *field.value != *old[i].value {
			flags = append(flags, field.flag, cmp.Or(*field.value, "-1"))
		}
	}

	if len(flags) > 0 {
		if err := t.setAging(ctx, id, flags); err != nil {
			return err
		}
	}

	if from.Hash == to.Hash {
		return nil
	}

	return t.setPassword(ctx, id, from.Hash, to.Hash)
}
