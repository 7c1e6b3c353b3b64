package users

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// RevertibleAttributes implements resource.AttributeReverter. The password is last, because it depends on the lock.
func (c *Type) RevertibleAttributes() []string {
	return []string{
		"uid", "fullName", "home", "shell", "loginGroup", "expires", "accountLocked",
		"passwordMinDays", "passwordMaxDays", "passwordWarnDays", "passwordInactiveDays", "password",
	}
}

// ReadAttributes implements resource.AttributeReverter.
func (c *Type) ReadAttributes(
	ctx context.Context, id string, earlier map[string]resource.State,
) (resource.State, error) {
	a, exists, err := c.account(ctx, id)
	if err != nil || !exists {
		return nil, err
	}

	values := resource.State{
		"uid":            a.UID,
		"fullName":       a.Gecos,
		"password":       a.Hash,
		"home":           a.Home,
		"hasHome":        a.HasHome,
		"shell":          cmp.Or(a.Shell, "/bin/sh"), // the default in passwd(5)
		"loginGroup":     a.Group,
		"expires":        resourcetype.ExpiryDate(a.Expiry),
		"accountLocked":  a.Expiry == expired,
		"passwordLocked": hasPassword(a.Hash) && isPasswordLocked(a.Hash),

		// The password is locked only because the account is.
		"followsLock": a.Expiry == expired && earlier["accountLocked"]["passwordLocked"] != true,
	}

	for _, field := range agingFields(resourcetype.User{}, &a.Shadow) {
		values[field.attribute], _ = strconv.Atoi(cmp.Or(*field.value, "-1")) // the tools have written it
	}

	// These attributes share a field of shadow(5), so only the first one to be added has seen its undeclared value.
	for _, name := range []string{"expires", "accountLocked"} {
		if first := earlier[name]; first != nil {
			values["expires"] = first["expires"]
			values["accountLocked"] = first["accountLocked"]
		}
	}

	return values, nil
}

// RevertAttribute implements resource.AttributeReverter.
func (c *Type) RevertAttribute(_ context.Context, a resource.DroppedAttribute) resource.State {
	name := a.Name
	before := a.Before
	gid, hasGID := a.After["gid"].(float64)
	switch {
	case name == "password":
		return revertPassword(a)
	case name == "loginGroup" && hasGID && gid >= 0: // it would override the declared gid
		return nil
	case name == "home" && before["hasHome"] == false && a.After["createHome"] == nil:
		// Don't move the files to a place such as /nonexistent.
		return resource.State{"home": before["home"], "createHome": false}
	case name != "expires" && name != "accountLocked":
		return a.Earlier()
	case before["accountLocked"] == true:
		return resource.State{"accountLocked": true, "expires": resourcetype.NeverExpires}
	case name == "expires" || before["passwordLocked"] == true: // an expiry ends a lock without unlocking the password
		return resource.State{"expires": before["expires"]}
	}

	return resource.State{"accountLocked": false, "expires": before["expires"]}
}

// revertPassword returns the attributes that restore the earlier password, or nil if someone has set another one since.
func revertPassword(a resource.DroppedAttribute) resource.State {
	current, _ := a.After["password"].(string)
	if !slices.ContainsFunc([]string{current, lockedHash(current), unlockedHash(current)}, a.WasDeclared) {
		return nil
	}

	// An empty or obsolete hash can't be applied, but the added password must still stop working.
	hash, _ := a.Before["password"].(string)
	if !hashForm.MatchString(hash) {
		hash = "!"
	}

	// A lock is a prefix of the hash, and may have started or ended in the meantime.
	endsLock := func(s resource.State) bool { return s["followsLock"] == true && a.After["accountLocked"] == false }
	switch {
	case isPasswordLocked(current) && !a.WasDeclared(current) && !endsLock(a.After):
		hash = lockedHash(hash)
	case endsLock(a.Before):
		hash = unlockedHash(hash)
	}

	if a.After["keepPassword"] == true {
		return resource.State{"password": hash, "keepPassword": false}
	}

	return resource.State{"password": hash}
}
