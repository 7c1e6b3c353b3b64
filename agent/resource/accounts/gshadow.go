package accounts

import (
	"fmt"
	"strings"
)

// ShadowMembers returns the members that /etc/gshadow lists, by group. newgrp(1) admits them without a password, even
// after somebody has removed them from /etc/group with an editor. BusyBox has no newgrp, so the result is empty there.
func ShadowMembers(m Opener) (map[string][]string, error) {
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
		if len(fields) == 4 && fields[3] != "" {
			members[fields[0]] = strings.Split(fields[3], ",")
		}
	}

	return members, nil
}
