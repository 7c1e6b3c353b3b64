package accounts

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// ShadowMembers returns the members that /etc/gshadow lists, by group. newgrp(1) admits them without a password, even
// after somebody has removed them from /etc/group with an editor. A group's administrators count as members, because
// they can add themselves. BusyBox has neither, so the result is empty there.
func ShadowMembers(m Opener) (map[string][]string, error) {
	return readShadowNames(m, administratorsField, membersField)
}

// RevokeAdministrators removes the group administrators for which isUnwanted returns true. The caller holds the
// accounts lock.
func RevokeAdministrators(ctx context.Context, m Opener, r Runner, isUnwanted func(group, user string) bool) error {
	all, err := readShadowNames(m, administratorsField)
	if err != nil {
		return err
	}

	for group, current := range all {
		kept := slices.DeleteFunc(slices.Clone(current), func(user string) bool { return isUnwanted(group, user) })
		if len(kept) == len(current) {
			continue
		}

		if err := Run(ctx, r, nil, "gpasswd", "--administrators", strings.Join(kept, ","), "--", group); err != nil {
			return err
		}
	}

	return nil
}

// The fields of /etc/gshadow that list users.
const (
	administratorsField = 2
	membersField        = 3
)

// readShadowNames returns the users in some fields of /etc/gshadow, by group.
func readShadowNames(m Opener, indexes ...int) (map[string][]string, error) {
	text, err := readFile(m, "/etc/gshadow")
	if err != nil {
		return nil, fmt.Errorf("read the members of groups: %w", err)
	}

	// A machine without tools can still be compared.
	if busyBox, _ := OnlyBusyBox(); busyBox {
		return nil, nil
	}

	members := map[string][]string{}
	for line := range strings.Lines(string(text)) {
		fields := strings.Split(strings.TrimSpace(line), ":")
		for _, i := range indexes {
			if len(fields) == 4 && fields[i] != "" {
				members[fields[0]] = append(members[fields[0]], strings.Split(fields[i], ",")...)
			}
		}
	}

	return members, nil
}
