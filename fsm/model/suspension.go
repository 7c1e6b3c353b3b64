package model

import (
	"strings"
	"time"
)

// maxSuspensionReason is the length limit of the reason for a suspension, in bytes.
const maxSuspensionReason = 500

// Suspension says why and since when an organization is suspended.
type Suspension struct {
	Reason string    `json:"reason"`                // shown to the organization's users and keys
	Since  time.Time `json:"since" readonly:"true"` // when it was suspended
}

// Validate returns an Invalid error unless the reason is one line of printable text.
func (s Suspension) Validate() error {
	switch {
	case strings.TrimSpace(s.Reason) == "":
		return Errorf(Invalid, "reason is missing: say why the organization is suspended, and whom its users can ask")
	case len(s.Reason) > maxSuspensionReason:
		return Errorf(Invalid, "reason has %d bytes: shorten it to %d", len(s.Reason), maxSuspensionReason)
	case PlainText(s.Reason) != s.Reason:
		return Errorf(Invalid, "reason contains a control character: use a single line of text")
	}

	return nil
}

// SuspendedOrganization is the suspension of a named organization.
type SuspendedOrganization struct {
	Organization string `json:"organization"`
	MayExport    bool   `json:"mayExport,omitempty"` // the caller is one of its administrators, who can still export it
	Suspension
}
