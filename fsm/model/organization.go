package model

import "time"

// Access identifies the agents and boot media of an organization (contract section 1.2).
type Access struct {
	AccessKey string `json:"accessKey"` // identifies the organization
	SecretKey string `json:"secretKey"` // the secret that belongs to the access key
}

// Organization is a tenant. It owns environments, applications and groups (contract section 3.1).
type Organization struct {
	UUID         string    `json:"uuid,omitempty"`
	Version      int       `json:"version,omitempty"`
	Name         string    `json:"name"`
	Description  string    `json:"description"`
	Access       *Access   `json:"access,omitempty" readonly:"true"` // omitted for callers without permission
	Environments []string  `json:"environments" readonly:"true"`     // names of its environments
	Groups       []string  `json:"groups" readonly:"true"`           // names of its groups
	Settings     []Setting `json:"settings" createonly:"muster setting"`
	Waves        Waves     `json:"waves,omitzero"` // default for writes that change several hosts
	DriftRule

	// MaxKeyLifetime limits how long an API key works after it was created or reset, such as 90d. Not in the contract.
	MaxKeyLifetime string `json:"maxKeyLifetime,omitempty"`

	// Suspended is set while the organization is suspended. Most other fields are then empty.
	Suspended *Suspension `json:"suspended,omitempty" readonly:"true"`
	SiteMark
}

// Validate returns an Invalid error for the first invalid field, apart from the name and the settings.
func (o *Organization) Validate() error {
	if err := o.Waves.ValidateDefault(); err != nil {
		return err
	}

	if err := CheckMaxKeyLifetime(o.MaxKeyLifetime); err != nil {
		return err
	}

	return o.CheckDrift()
}

// CheckMaxKeyLifetime returns an Invalid error unless text is empty or a valid Organization.MaxKeyLifetime.
func CheckMaxKeyLifetime(text string) error {
	if text == "" {
		return nil
	}

	_, err := ParseLifetime("maxKeyLifetime", text)
	return err
}

// OrganizationRow is the row of an organization.
type OrganizationRow struct {
	ID          string    `json:"id"`
	Version     int       `json:"version"`
	Name        string    `json:"name"`
	Description string    `json:"description,omitempty"`
	AccessKey   string    `json:"accessKey"`
	SecretKey   string    `json:"secretKey" secret:"true"`
	Created     time.Time `json:"created"`
	Waves       Waves     `json:"waves,omitzero"`
	DriftRule

	MaxKeyLifetime string `json:"maxKeyLifetime,omitempty"`
	// AccessOwner is who created or last reset SecretKey, which works only while that actor is an administrator.
	AccessOwner Actor `json:"accessOwner,omitzero"`
	// Offboarded has the IDs of the users who have no permissions here until someone adds them to a group again, even if
	// their OpenID provider says that they are in a group.
	Offboarded []string `json:"offboarded,omitempty"`

	// CreatorID is the ID of the ordinary user who created a user organization. It is empty if a cluster administrator
	// created the organization. The user may have left or been deleted since.
	CreatorID string `json:"creatorId,omitempty"`

	// Suspended is set while the organization is suspended, and Resumed is when the last suspension ended.
	Suspended *Suspension `json:"suspended,omitempty"`
	Resumed   time.Time   `json:"resumed,omitzero"`
	// Deleting is set while the organization is being deleted. It is invisible then.
	Deleting *Deletion `json:"deleting,omitempty"`
}

// Deletion describes a background deletion.
type Deletion struct {
	By    string    `json:"by"` // user who requested it
	Since time.Time `json:"since"`
}

// AllDeleting is the range of all organizations, or environments, that are being deleted.
const AllDeleting = "deleting"

// DeletingIn returns the range of an organization's environments that are being deleted.
func DeletingIn(orgID string) string { return "deleting/" + orgID }

// BeingDeleted reports whether the organization is being deleted.
func (o *OrganizationRow) BeingDeleted() bool { return o.Deleting != nil }

// IsUserOrganization reports whether an ordinary user created the organization. The operator has not vetted such an
// organization or chosen its name, so it may use nothing that the server's options allow beyond the public internet.
func (o *OrganizationRow) IsUserOrganization() bool { return o.CreatorID != "" }

// Table names the table of organizations.
func (*OrganizationRow) Table() string { return "organization" }

// Key returns the organization's id.
func (o *OrganizationRow) Key() string { return o.ID }

// Ranges returns all organizations, the unique name and access key, and the creator's organizations. An organization
// that is being deleted is only in AllDeleting, so nothing finds it and its name is free.
func (o *OrganizationRow) Ranges() []string {
	if o.Deleting != nil {
		return []string{AllDeleting}
	}

	ranges := []string{AllOrganizations, OrganizationNamed(o.Name), OrganizationOfAccess(o.AccessKey)}
	if o.IsUserOrganization() {
		ranges = append(ranges, OrganizationsCreatedBy(o.CreatorID))
	}

	return ranges
}

// Parent returns none.
func (*OrganizationRow) Parent() (table, key string) { return "", "" }

// AllOrganizations is the range of all organizations.
const AllOrganizations = "all"

// OrganizationNamed returns the unique range of a name.
func OrganizationNamed(name string) string { return "name/" + name }

// OrganizationOfAccess returns the unique range of an access key.
func OrganizationOfAccess(accessKey string) string { return "access/" + accessKey }

// OrganizationsCreatedBy returns the range of the user organizations that a user has created.
func OrganizationsCreatedBy(userID string) string { return "creator/" + userID }

// Environment is a set of hosts with shared settings (contract section 3.1).
type Environment struct {
	UUID         string    `json:"uuid,omitempty"`
	Version      int       `json:"version,omitempty"`
	Name         string    `json:"name"`
	Description  string    `json:"description"`
	Organization string    `json:"organization"`
	Hosts        []string  `json:"hosts" readonly:"true"` // names of its hosts
	Settings     []Setting `json:"settings" createonly:"muster setting"`
	// Waves controls how changes that affect several hosts are rolled out in this environment. It defaults to the
	// organization's waves.
	Waves Waves `json:"waves,omitzero"`
	// Gates restricts changes to the environment's hosts with approvals, a host limit and maintenance windows. An update
	// replaces all three.
	Gates Gates `json:"gates,omitzero"`
	// PromoteFrom is the name of another environment, such as Staging. If it is set, changes to applications, roles and
	// shared settings reach this environment only when you promote them from there.
	PromoteFrom string `json:"promoteFrom,omitempty"`
	// Isolated means that the environment receives only those secrets of the organization that are shared with it.
	Isolated bool `json:"isolated,omitempty" readonly:"true"`
	DriftRule
	SiteMark
}

// Validate returns an Invalid error for the first invalid field, apart from the name and the settings.
func (e *Environment) Validate() error {
	if err := e.Waves.ValidateDefault(); err != nil {
		return err
	}

	if err := e.Gates.Validate(); err != nil {
		return err
	}

	return e.CheckDrift()
}

// EnvironmentRow is the row of an environment.
type EnvironmentRow struct {
	Object
	Description string `json:"description,omitempty"`
	Waves       Waves  `json:"waves,omitzero"`
	Gates       Gates  `json:"gates,omitzero"`
	PromoteFrom string `json:"promoteFrom,omitempty"` // name of an environment
	Isolated    bool   `json:"isolated,omitempty"`
	DriftRule

	// Deleting is set while the environment is being deleted. It is invisible then.
	Deleting *Deletion `json:"deleting,omitempty"`
}

// BeingDeleted reports whether the environment is being deleted.
func (e *EnvironmentRow) BeingDeleted() bool { return e.Deleting != nil }

// Table names the table of environments.
func (*EnvironmentRow) Table() string { return "environment" }

// Ranges extends Object.Ranges with GatedIn if the environment has gates. An environment that is being deleted is
// listed only among the deletions, which hides it and frees its name.
func (e *EnvironmentRow) Ranges() []string {
	if e.Deleting != nil {
		return []string{AllDeleting, DeletingIn(e.OrgID)}
	}

	if !e.Gates.IsZero() {
		return append(e.Object.Ranges(), GatedIn(e.OrgID))
	}

	return e.Object.Ranges()
}
