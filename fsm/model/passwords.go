package model

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// IsLiteralPassword reports whether the password of one of the application's users is a secret that is written in the
// document. A template is not, and neither are the characters that lock an account, or a mask.
func (a *Application) IsLiteralPassword(password string) bool {
	isTemplate := a.IsTemplate() && resourcetype.IsTemplate(password)
	return !isTemplate && strings.Trim(password, "!*") != ""
}

// HasLiteralPassword reports whether IsLiteralPassword is true for any user.
func (a *Application) HasLiteralPassword() bool {
	return slices.ContainsFunc(a.Users, func(user UserResource) bool { return a.IsLiteralPassword(user.Password) })
}

// MaskPasswords replaces the literal passwords with MaskText. It copies the list of users, which may be shared.
func (a *Application) MaskPasswords() {
	a.Users = slices.Clone(a.Users)
	for i, user := range a.Users {
		if a.IsLiteralPassword(user.Password) {
			a.Users[i].Password = MaskText
		}
	}
}

// UnmaskPasswords reverses MaskPasswords, so that a client can send back a document that it has read. Each mask becomes
// the password of the user with the same name in old. It returns an Invalid error if there is none.
func (a *Application) UnmaskPasswords(old *Application) error {
	// Users with different conditions can have the same name. They are matched in order.
	stored := map[string][]string{}
	for _, user := range old.Users {
		if old.IsLiteralPassword(user.Password) {
			stored[user.Name] = append(stored[user.Name], user.Password)
		}
	}

	for i, user := range a.Users {
		if user.Password != MaskText {
			continue
		}

		// After a change of the format, the old password could be taken for a template, which is not masked.
		passwords := stored[user.Name]
		if len(passwords) == 0 || !a.IsLiteralPassword(passwords[0]) {
			return InvalidAt(ItemPath("users", i)+".password",
				"user %.80q: the password is a mask, but no stored password can take its place: "+
					"specify the password, or omit it", user.Name)
		}

		a.Users[i].Password = passwords[0]
		stored[user.Name] = passwords[1:]
	}

	return nil
}
