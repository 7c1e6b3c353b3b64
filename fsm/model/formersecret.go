package model

import (
	"crypto/sha256"
	"fmt"
	"time"
)

// FormerSecretRow is a secret that a site has deleted or replaced, and whose value the site's files can't supply again.
// The value returns if the same site declares the secret again. The table also keeps hand-made settings as they were
// before a site declared them.
type FormerSecretRow struct {
	Site      string `json:"site"`
	OwnerPath string `json:"ownerPath"` // such as "roles/db", because a recreated owner has another ID
	// Setting is the row as it was. Once the value has returned, it has the ID of the new row.
	Setting SettingRow `json:"setting"`
	Removed time.Time  `json:"removed"`
	// Undeclared means that the site never had the secret, so it returns together with its owner.
	Undeclared bool `json:"undeclared,omitempty"`

	// These say where the secret could go. The IDs are empty for the levels of the organization.
	EnvID      string   `json:"envId,omitempty"`
	HostID     string   `json:"hostId,omitempty"`
	SharedWith []string `json:"sharedWith,omitempty"` // IDs of the recipients
}

// Table names the table of former secrets.
func (*FormerSecretRow) Table() string { return "formersecret" }

// Key identifies the site and the secret's path. It includes a sealed text, which must not displace a generated value.
func (f *FormerSecretRow) Key() string {
	parts := []string{f.Site, f.OwnerPath, f.Setting.Name, f.Setting.Sealed}
	return fmt.Sprintf("%s/%x", f.Setting.Owner.OrgID, sha256.Sum256(ToJSON(parts)))
}

// Ranges lists the secret under its organization, its owner's path, and its setting's ID and key.
func (f *FormerSecretRow) Ranges() []string {
	orgID := f.Setting.Owner.OrgID
	return []string{
		ObjectsOf(orgID), FormerSecretsAt(orgID, f.Site, f.OwnerPath), FormerSecretsOf(f.Setting.ID),
		FormerSecretsNamed(f.Setting.Owner.ID, f.Setting.Name),
	}
}

// Parent returns the organization.
func (f *FormerSecretRow) Parent() (table, key string) { return "organization", f.Setting.Owner.OrgID }

// FormerSecretsAt returns the range of the secrets that a site has removed from the owner with a path.
func FormerSecretsAt(orgID, site, ownerPath string) string {
	return fmt.Sprintf("path/%s/%x", orgID, sha256.Sum256(ToJSON([]string{site, ownerPath})))
}

// FormerSecretsOf returns the range of the former values of the setting with an ID.
func FormerSecretsOf(settingID string) string { return "setting/" + settingID }

// FormerSecretsNamed returns the range of the former values of a key at an owner, whichever path that owner had.
func FormerSecretsNamed(ownerID, key string) string {
	return fmt.Sprintf("key/%s/%x", ownerID, sha256.Sum256([]byte(key)))
}

// RestoredSecret is a generated secret that gets its earlier value back, because its site declares it again.
type RestoredSecret struct {
	Path   string `json:"path"`   // such as "roles/db/settings/password"
	Rotate string `json:"rotate"` // the command that replaces the value with a new one
}
