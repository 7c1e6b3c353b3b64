package model

import (
	"encoding/json"
	"slices"
)

// NoSiteApply is the SiteRequest.Base of a site's first apply.
const NoSiteApply = "none"

// SiteRequest is a site as its directory declares it. The server compares it with the organization, and writes the
// differences in one transaction, which causes one rollout and one change per host.
type SiteRequest struct {
	Site string `json:"site"` // name of the site, which owns what it declares
	// Objects has everything that the site declares, starting with the organization, in the order of creation.
	Objects []SiteObject `json:"objects"`
	// Contents has the files whose digests a comparison has listed as missing.
	Contents [][]byte `json:"contents,omitempty"`
	// Only limits the request to the objects at or below these paths, such as "applications/web".
	Only []string `json:"only,omitempty"`
	// Destroy names the hosts that may lose their disks, as HOST or ENVIRONMENT/HOST. It allows destroying a machine that
	// the site no longer declares, installing a physical server, and rebuilding a machine whose agent never enrolled.
	Destroy []string `json:"destroy,omitempty"`

	// Omitted lists which of the top-level keys "roles" and "hosts" the directory lacks. If that uninstalls applications,
	// the request is refused, because a file may have been lost.
	Omitted []string `json:"omitted,omitempty"`
	// Force allows an edit of a role's selector that leaves the role without hosts in an environment, and generating
	// secrets in the first apply after a restore.
	Force bool `json:"force,omitempty"`

	// ID identifies this apply in the site's record. The server chooses an ID if it is missing.
	ID string `json:"id,omitempty"`
	// Base is the ID of the site's last apply, or "none" if there is no such apply. The request is refused if the site
	// has been applied since. Without Base, there is no such check.
	Base string `json:"base,omitempty"`
	SiteSource

	// Exported has the IDs of the objects and settings that an export has written into the directory. They count as the
	// site's, unless another site owns them.
	Exported []string `json:"exported,omitempty"`
	TakeOver bool     `json:"takeOver,omitempty"` // the site may declare other sites' or overwrite hand-made objects
	// Override lists the canceled or reverted revisions whose changes the site may restore.
	Override []int `json:"override,omitempty"`
	// Merged lists the commits of the hotfixes that the site's commit contains. A promotion may then replace them.
	Merged []string `json:"merged,omitempty"`

	// Hotfix is the name of an environment with promoteFrom. If it is set, only the edits from Before to Objects are
	// applied, and only to that environment's version of the desired state. The site's record stays the same.
	Hotfix string       `json:"hotfix,omitempty"`
	Before []SiteObject `json:"before,omitempty"` // the objects of the commit from which the hotfix starts
}

// SiteObject is one object of a site.
type SiteObject struct {
	Type string `json:"type"` // such as "role", or "context" for an application on a host
	// Name starts with the names of the object's owners, as in "ENVIRONMENT/HOST". It is empty for the organization.
	Name     string          `json:"name,omitempty"`
	Document json.RawMessage `json:"document,omitempty"` // the fields and settings, as the routes for the type take them
	// Files has the SHA-256 digest of each content in hexadecimal, by "files/NAME", or "thumb" for the picture.
	Files map[string]string      `json:"files,omitempty"`
	Trees map[string][]TreeEntry `json:"trees,omitempty"` // the entries of an application's trees, by name

	Machine     bool   `json:"machine,omitempty"`     // the host has a machine
	Defaults    bool   `json:"defaults,omitempty"`    // a new platform gets its driver's parameters and templates
	OnlyNamed   bool   `json:"onlyNamed,omitempty"`   // if another site owns the object, its fields stay as they are
	RenamedFrom string `json:"renamedFrom,omitempty"` // the earlier name of an application, environment or role
	Source      string `json:"source,omitempty"`      // file and line, for error messages

	// Lock is the version of a library application that the site needs. If Document is another version, the
	// organization's copy must be that version, and stays. Without Lock, any unedited copy stays.
	Lock LibraryVersion `json:"lock,omitzero"`

	// Unmasked is the document with its secrets. Only an export with secrets has it.
	Unmasked json.RawMessage `json:"unmasked,omitempty" readonly:"true"`
}

// LibraryVersion identifies a version of a library application.
type LibraryVersion struct {
	Digest string `json:"digest" yaml:"digest"`                     // the part of a copy's copyOf after the @
	Muster string `json:"muster,omitempty" yaml:"muster,omitempty"` // a version of Muster whose library has it, if known
}

// SiteExport is an organization in the form of a site.
type SiteExport struct {
	Objects  []SiteObject `json:"objects"`            // in the order of creation, with masks in place of secrets
	Contents [][]byte     `json:"contents,omitempty"` // the files of the objects
	Applies  []string     `json:"applies,omitempty"`  // IDs of the last applies of all sites
}

// SiteComparison says how a site differs from its organization. It contains no secrets.
type SiteComparison struct {
	// Missing has the digests of the contents that the request must include. If there are any, nothing was compared.
	Missing     []string         `json:"missing,omitempty"`
	Differences []SiteDifference `json:"differences,omitempty"` // creations and updates, and then deletions
	// RestoredSecrets lists the generated secrets that would get their earlier values back.
	RestoredSecrets []RestoredSecret `json:"restoredSecrets,omitempty"`
	// HasWrites is whether applying the site would change objects, or the record of its commit and of what it owns.
	HasWrites bool     `json:"hasWrites,omitempty"`
	Refusal   string   `json:"refusal,omitempty"`  // why the site cannot be applied
	Warnings  []string `json:"warnings,omitempty"` // about what stays although the site doesn't declare it

	// HidesSecrets is whether the caller lacks the permission to compare the organization's secrets.
	HidesSecrets bool `json:"hidesSecrets,omitempty"`
	// MissingSecrets has the paths of the masked secrets for which the server has no value, if they are the only reason
	// for Refusal.
	MissingSecrets []string `json:"missingSecrets,omitempty"`

	// Overridden lists the hosts on which a setting that no site owns takes precedence over the site's value.
	Overridden []PlanGroup `json:"overridden,omitempty"`
	// HasAddedSettings is whether someone has added settings other than secrets to the site's objects.
	HasAddedSettings bool `json:"hasAddedSettings,omitempty"`
	// Lacking names what the site declares and a hotfix does not deliver, although its environment lacks it.
	Lacking []string `json:"lacking,omitempty"`

	Machines []SiteMachine `json:"machines,omitempty"` // the machines that platforms have to create or destroy
	// Undestroyed names the hosts whose machines the site no longer declares, and the request doesn't allow to destroy.
	Undestroyed []string `json:"undestroyed,omitempty"`
	// Unerased names the hosts whose physical servers need an installation that the request doesn't allow.
	Unerased []string `json:"unerased,omitempty"`
	// HasPostponed is whether some deletions need another apply, after the machines have been destroyed.
	HasPostponed bool `json:"hasPostponed,omitempty"`
}

// LeftAlone returns the comparison's entries for Plan.LeftAlone.
func (c *SiteComparison) LeftAlone() []PlanGroup {
	groups := slices.Clone(c.Overridden)
	for _, host := range c.Undestroyed {
		reason := "its machine is no longer in the site: to destroy it, pass --destroy " + ShellWord(host)
		groups = append(groups, PlanGroup{Hosts: []string{host}, Reason: reason})
	}

	for _, host := range c.Unerased {
		reason := "its server may be in use: to erase and install it, pass --destroy " + ShellWord(host)
		groups = append(groups, PlanGroup{Hosts: []string{host}, Reason: reason})
	}

	return groups
}

// SiteDifference is an object that differs between a site and the server.
type SiteDifference struct {
	Action string      `json:"action" enum:"create,update,delete"` // what applying the site does
	Kind   string      `json:"kind"`                               // type of the object
	Path   string      `json:"path"`                               // such as "roles/db"
	Title  string      `json:"title"`                              // such as "role db"
	Fields []SiteField `json:"fields,omitempty"`                   // what an update changes
	// Undoes describes the edits since the site's last apply that this would undo, with their authors and times.
	Undoes []string `json:"undoes,omitempty"`
	// AwaitsPlatform is whether applying the difference only starts something that a platform has to finish.
	AwaitsPlatform bool `json:"awaitsPlatform,omitempty"`
}

// SiteField is one difference in an object.
type SiteField struct {
	Name   string          `json:"field"`            // "description", "settings/port", "files/nginx.conf content"
	Server json.RawMessage `json:"server,omitempty"` // the server's value
	Folder json.RawMessage `json:"folder,omitempty"` // the site's value
	// Diff is a unified diff from the server's value to the site's value. It replaces both for multiline strings.
	Diff string `json:"diff,omitempty"`
}

// SiteMachine is a machine that a platform is creating or destroying for a site.
type SiteMachine struct {
	Environment string `json:"environment"`
	Host        string `json:"host"`
	IsDestroyed bool   `json:"destroyed,omitempty"` // otherwise it is created
	MachineID   string `json:"machineId,omitempty"` // ID of the machine that is destroyed
}

// SiteSource describes the version of a site directory that is applied.
type SiteSource struct {
	Commit  string `json:"commit,omitempty"`  // full hash of the Git commit
	Dirty   bool   `json:"dirty,omitempty"`   // the directory had uncommitted changes
	Author  string `json:"author,omitempty"`  // author of the commit, as the client reports it
	Message string `json:"message,omitempty"` // reason for the change
}

// SiteApply is the record of one apply of a site.
type SiteApply struct {
	ID    string `json:"id"`
	Time  string `json:"time"`
	Actor string `json:"actor"` // the user or API key that sent the request
	SiteSource
}

// SiteMark is the part of an object's document that names the site which owns the object.
type SiteMark struct {
	// Site is the name of the site that owns the object. The site's next apply undoes manual edits.
	Site string `json:"site,omitempty" readonly:"true"`
}

// SiteMarked is a pointer to a document that has a SiteMark.
type SiteMarked interface{ SetSite(name string) }

// SetSite sets the name of the owning site. It is "" for an object that no site owns.
func (m *SiteMark) SetSite(name string) { m.Site = name }

// Site is the server's record of a site directory. The site only deletes what it owns.
type Site struct {
	Name      string    `json:"name"`
	Objects   []string  `json:"objects"`            // IDs of the objects and settings that it owns, sorted
	LastApply SiteApply `json:"lastApply,omitzero"` // the most recent apply
}

// Owns reports whether the site owns the object or setting with the given ID.
func (s *Site) Owns(id string) bool {
	_, found := slices.BinarySearch(s.Objects, id)
	return found
}

// OwnedFields has the fields that a site owns in one object, by names such as "description" or "labels/role".
type OwnedFields map[string]OwnedField

// OwnedField says what becomes of a field when its site no longer declares it.
type OwnedField struct {
	Earlier string `json:"earlier,omitempty"` // the JSON value that returns; without one, the field is cleared
	Stays   bool   `json:"stays,omitempty"`   // the site has never changed the field, so it has nothing to undo
}

// SiteRow is the row of a Site.
type SiteRow struct {
	OrgID string `json:"orgId"`
	Site
	// Epoch is the cluster's epoch at the last apply of the whole site. Restoring a backup starts another one.
	Epoch uint64 `json:"epoch"`
	// Versions has digests of the last applied versions, oldest first, with which Muster recognizes a revert. Its keys
	// are "roles" and "hosts" for all objects of those types, and a role's ID for that role's selector. The key "site"
	// is for the whole site, and "adopted/ID" has its version from before it declared something hand-made.
	Versions map[string][]string `json:"versions,omitempty"`
	// Generated has the sorted IDs of the settings in Objects that the site last declared with generate.
	// An apply keeps their values, so changing them causes no warning.
	Generated []string `json:"generated,omitempty"`
	// Masked has the sorted IDs of the secret settings for which the site has only a mask.
	Masked []string `json:"masked,omitempty"`
	// FormerNames has the earlier names of the roles and environments that the site has renamed, by their IDs.
	FormerNames map[string][]string `json:"formerNames,omitempty"`
	// Fields has the fields that the site declares, by the IDs of the objects that it describes only in part. Every
	// declared host has an entry, so that a comparison finds the site's hosts without reading the others.
	Fields map[string]OwnedFields `json:"fields,omitempty"`
	// FormerFields has the earlier entries of Fields that an apply has changed, by the ID of its revision. They count
	// again if that revision is canceled or reverted.
	FormerFields map[string]map[string]OwnedFields `json:"formerFields,omitempty"`
}

// Table names the table of sites.
func (*SiteRow) Table() string { return "sitefolder" }

// Key returns the organization's id and the name.
func (s *SiteRow) Key() string { return SiteKey(s.OrgID, s.Name) }

// Ranges returns the sites of the organization.
func (s *SiteRow) Ranges() []string { return []string{ObjectsOf(s.OrgID)} }

// Parent returns the organization.
func (s *SiteRow) Parent() (table, key string) { return "organization", s.OrgID }
