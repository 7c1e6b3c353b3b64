package model

import "time"

// Subject identifies the resource that a waiver is about.
type Subject struct {
	Environment string `json:"environment"`
	Host        string `json:"host"`
	Resource    string `json:"resource"`        // applications/APPLICATION/TYPE/NAME
	Path        string `json:"path,omitempty"`  // path of the drifted file or directory
	Drift       string `json:"drift,omitempty"` // how it differs now; absent if it does not
}

// Waiver accepts a resource's drift for a limited time.
type Waiver struct {
	Until  time.Time `json:"until"`         // when it ends
	Reason string    `json:"reason"`        // why the drift is accepted
	Any    bool      `json:"any,omitempty"` // it covers every deviation, not only the one at its creation
	By     string    `json:"by"`            // who granted it
	Since  time.Time `json:"since"`         // when it was granted
}

// String returns a human-readable description of the waiver.
func (w *Waiver) String() string {
	return "waived by " + w.By + " until " + w.Until.UTC().Format(time.RFC3339) + ": " + w.Reason
}

// HostWaiver is a waiver together with the resource that it applies to.
type HostWaiver struct {
	Subject
	Waiver
	Exceeded bool `json:"exceeded,omitempty"` // the resource now differs in a way that the waiver does not cover
}

// HostResource names a resource of a host in the row of a waiver.
type HostResource struct {
	OrgID    string `json:"orgId"`
	HostID   string `json:"hostId"`
	AppID    string `json:"appId"`
	Type     string `json:"type"`     // resource type
	Name     string `json:"name"`     // name in the application
	ID       string `json:"id"`       // ID on the machine, within its type
	Resource string `json:"resource"` // see AlertMark.Resource
}

// Key stays the same when the resource or its application is renamed.
func (h *HostResource) Key() string { return h.HostID + "/" + h.Resource }

// Ranges returns the rows of the host, of its organization, and all.
func (h *HostResource) Ranges() []string {
	return []string{ObjectsOf(h.HostID), ObjectsOf(h.OrgID), AllWaivers}
}

// Parent returns the host.
func (h *HostResource) Parent() (table, key string) { return "host", h.HostID }

// AllWaivers is the range of all waivers.
const AllWaivers = "all"

// WaiverRow is the row of a waiver until it expires, is revoked, or a change overwrites its resource.
type WaiverRow struct {
	HostResource
	Waiver
	Covers []string `json:"covers,omitempty" secret:"true"` // digests of the differing attributes with their values
}

// Table names the table of waivers.
func (*WaiverRow) Table() string { return "waiver" }

// Adoption is a proposed edit to the desired state that makes it match a drifted resource's actual state.
type Adoption struct {
	Proposal string   `json:"proposal"` // identifies the edit, the desired state and the machine's state
	Resource string   `json:"resource"` // applications/APPLICATION/TYPE/NAME
	Scope    string   `json:"scope"`    // what is edited: application or host
	Edits    []string `json:"edits"`    // human-readable list of the edits
	Diff     string   `json:"diff"`     // the edit as a diff of the desired state
}

// AdoptRequest asks for the proposal of an adoption, or accepts it.
type AdoptRequest struct {
	Resource string `json:"resource"`           // the drifted resource
	Proposal string `json:"proposal,omitempty"` // from the dry run; required without dry_run
}

// PlanOverwrite is a waived edit that a request would overwrite, which ends the waiver.
type PlanOverwrite struct {
	Host     string `json:"host"`     // ENVIRONMENT/HOST
	Resource string `json:"resource"` // its path or name
	Waiver   Waiver `json:"waiver"`   // who has accepted the edit, and why
	// DriftKey is the key of the edit's DriftRow.
	DriftKey string `json:"-"`
}
