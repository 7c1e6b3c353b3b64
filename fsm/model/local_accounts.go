package model

import (
	"slices"
	"strconv"
)

// validateMemberships reports users and groups that disagree about a membership, because each would undo the other.
func (a *Application) validateMemberships(c *checker) {
	members := map[string]map[string]bool{}
	groupsOf := map[string][]string{}
	for i := range a.Groups {
		if g := &a.Groups[i]; g.Members != nil && g.Ensure != Absent {
			members[g.Name] = map[string]bool{}
			for _, name := range g.Members {
				members[g.Name][name] = true
				groupsOf[name] = append(groupsOf[name], g.Name)
			}
		}
	}

	if len(members) == 0 {
		return
	}

	usedByUsers := a.groupsOfUsers()
	for i := range a.Users {
		u := &a.Users[i]
		c.within(ItemPath("users", i), func() { u.validateAsMember(c, groupsOf[u.Name], usedByUsers) })
		for _, group := range u.Groups {
			if u.Ensure != Absent && members[group] != nil && !members[group][u.Name] {
				c.failAt(ItemPath("users", i),
					"user %q has the group %q, whose members don't include the user: add the user there too", u.Name, group)
			}
		}
	}
}

// validateAsMember checks a user against the groups whose members include it. usedByUsers has the groups that users
// name. Such a group is applied before them, so it cannot add a member who doesn't exist yet.
func (u *UserResource) validateAsMember(c *checker, groups []string, usedByUsers map[string]bool) {
	own := map[string]bool{}
	for _, group := range u.Groups {
		own[group] = true
	}

	for _, group := range groups {
		if u.Ensure == Absent {
			c.fail("group %q: members includes %q, who is absent: remove the user from members", group, u.Name)
		} else if !own[group] && (u.Groups != nil || usedByUsers[group]) {
			c.failAt("groups", "user %q is in the members of group %q: add the group to the user's groups too", u.Name, group)
		}
	}
}

// groupsOfUsers returns the set of groups that the application's users name.
func (a *Application) groupsOfUsers() map[string]bool {
	named := map[string]bool{}
	for i := range a.Users {
		if u := &a.Users[i]; u.Ensure != Absent {
			named[u.PrimaryGroup()] = true
			for _, group := range u.Groups {
				named[group] = true
			}
		}
	}

	return named
}

// orderAccounts returns the users and groups in the order in which they are applied. The early ones precede all other
// resources, so that packages find them. The late ones follow the packages, which may create what they need: a user's
// group, or a group's member.
func (a *Application) orderAccounts() (early, late []Resource) {
	if len(a.Users)+len(a.Groups) == 0 {
		return nil, nil
	}

	neededEarly := a.accountsBeforePackages()
	usedByUsers := a.groupsOfUsers()
	available := standardGroups()
	var withMembers, absent []Resource
	for i := range a.Groups {
		g := &a.Groups[i]
		available[g.Name] = true
		switch {
		case g.Ensure == Absent:
			absent = append(absent, g)
		case len(g.Members) > 0 && !usedByUsers[g.Name]:
			withMembers = append(withMembers, g)
		default:
			early = append(early, g)
		}
	}

	mayWait := !a.Behavior.UsersFirst && len(a.Packages) > 0
	for i := range a.Users {
		if u := &a.Users[i]; mayWait && !neededEarly[u.Name] && u.needsOtherGroup(available) {
			late = append(late, u)
		} else {
			early = append(early, u)
		}
	}

	// A group can be removed only after its users have left it.
	if len(late) > 0 {
		late = append(late, absent...)
	} else {
		early = append(early, absent...)
	}

	for _, g := range withMembers {
		if neededEarly[g.Ref().Name] {
			early = append(early, g)
		} else {
			late = append(late, g)
		}
	}

	return early, late
}

// standardGroups returns the set of groups that exist without an additional package, if a distribution has them.
func standardGroups() map[string]bool {
	return map[string]bool{
		"root": true, "adm": true, "daemon": true, "sudo": true, "wheel": true, "users": true, "nogroup": true,
		"nobody": true,
	}
}

// needsOtherGroup reports whether the user names a group that is not in available.
func (u *UserResource) needsOtherGroup(available map[string]bool) bool {
	isOther := func(group string) bool {
		_, err := strconv.ParseUint(group, 10, 32)
		return group != "" && err != nil && !available[group]
	}

	return u.Ensure != Absent && (isOther(u.LoginGroup) || slices.ContainsFunc(u.Groups, isOther))
}

// accountsBeforePackages returns the set of users and groups that the resources before the packages name.
func (a *Application) accountsBeforePackages() map[string]bool {
	named := map[string]bool{}
	for _, r := range a.appendPlace(nil, BeforePackages) {
		_, want := r.Apply()
		for _, attribute := range []string{"owner", "group", "user"} {
			if name, ok := want[attribute].(string); ok {
				named[name] = true
			}
		}
	}

	return named
}
