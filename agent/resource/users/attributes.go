package users

import (
	"cmp"
	"context"
	"strconv"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// RevertibleAttributes implements resource.AttributeReverter. An earlier password may have leaked, and an earlier ID
// would separate the user from their files.
func (c *Type) RevertibleAttributes() []string {
	return []string{
		"home", "shell", "loginGroup", "expires", "accountLocked",
		"passwordMinDays", "passwordMaxDays", "passwordWarnDays", "passwordInactiveDays",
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
		"home":           a.Home,
		"hasHome":        a.HasHome,
		"shell":          cmp.Or(a.Shell, "/bin/sh"), // the default in passwd(5)
		"loginGroup":     a.Group,
		"expires":        resourcetype.ExpiryDate(a.Expiry),
		"accountLocked":  a.Expiry == expired,
		"passwordLocked": hasPassword(a.Hash) && isPasswordLocked(a.Hash),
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
func (c *Type) RevertAttribute(_ context.Context, name string, before, after resource.State) resource.State {
	gid, hasGID := after["gid"].(float64)
	switch {
	case name == "loginGroup" && hasGID && gid >= 0: // it would override the declared gid
		return nil
	case name == "home" && before["hasHome"] == false: // don't move the files to a place such as /nonexistent
		return resource.State{"home": before["home"], "createHome": false}
	case name != "expires" && name != "accountLocked":
		return resource.State{name: before[name]}
	case before["accountLocked"] == true:
		return resource.State{"accountLocked": true, "expires": resourcetype.NeverExpires}
	case name == "expires" || before["passwordLocked"] == true: // an expiry ends a lock without unlocking the password
		return resource.State{"expires": before["expires"]}
	}

	return resource.State{"accountLocked": false, "expires": before["expires"]}
}
