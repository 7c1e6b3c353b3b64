package model

import "time"

// Attachment is the common part of the rows of a host's platform context and distribution context. A host has at most
// one of each.
type Attachment struct {
	ID      string `json:"id"`
	OrgID   string `json:"orgId"`
	HostID  string `json:"hostId"`
	OfID    string `json:"ofId"` // the platform or distribution
	Version int    `json:"version"`
}

// Base returns the attachment.
func (a *Attachment) Base() *Attachment { return a }

// Key returns the context's id.
func (a *Attachment) Key() string { return a.ID }

// Ranges lists the context under its host, and under its platform or distribution.
func (a *Attachment) Ranges() []string { return []string{AttachedTo(a.HostID), AttachmentsOf(a.OfID)} }

// Parent returns the host.
func (a *Attachment) Parent() (table, key string) { return "host", a.HostID }

// AttachedTo returns the unique range of a host's platform context or distribution context.
func AttachedTo(hostID string) string { return ObjectsOf(hostID) }

// AttachmentsOf returns the range of the contexts of a platform or distribution.
func AttachmentsOf(id string) string { return "of/" + id }

// PlatformContextRow is the platform of a host.
type PlatformContextRow struct{ Attachment }

// Table names the table of platform contexts.
func (*PlatformContextRow) Table() string { return string(LevelPlatformContext) }

// DistributionContextRow is the distribution of a host.
type DistributionContextRow struct{ Attachment }

// Table names the table of distribution contexts.
func (*DistributionContextRow) Table() string { return string(LevelDistributionContext) }

// PlatformContext assigns a platform to a host, with settings for that host (contract section 3.3).
type PlatformContext struct {
	UUID         string    `json:"uuid,omitempty"`
	Version      int       `json:"version,omitempty"`
	Platform     string    `json:"platform"`
	Settings     []Setting `json:"settings"`
	Organization string    `json:"organization"`
	Environment  string    `json:"environment" readonly:"true"`
	Host         string    `json:"host" readonly:"true"`
}

// DistributionContext assigns a distribution to a host, with settings for that host (contract section 3.3).
type DistributionContext struct {
	UUID         string    `json:"uuid,omitempty"`
	Version      int       `json:"version,omitempty"`
	Distribution string    `json:"distribution"`
	Settings     []Setting `json:"settings"`
	Organization string    `json:"organization"`
	Environment  string    `json:"environment" readonly:"true"`
	Host         string    `json:"host" readonly:"true"`
}

// FileLinkRow is a one-time URL of a rendered file. Using it deletes it.
type FileLinkRow struct {
	Digest  string    `json:"digest"` // HashSecret of the token in the URL, which is not stored
	OrgID   string    `json:"orgId"`
	HostID  string    `json:"hostId"`
	Owner   Owner     `json:"owner"` // the context of the file
	File    string    `json:"file"`  // name of the file when the URL was created
	Made    time.Time `json:"made"`
	Expires time.Time `json:"expires"`
	OwnedBy Actor     `json:"ownedBy"` // who requested it; it works only while they may read the file
	// Sources are the origins of the settings that the file read when the URL was created. The URL may reveal only these
	// settings.
	Sources []Source `json:"sources,omitempty"`
}

// Table names the table of one-time URLs.
func (*FileLinkRow) Table() string { return "filelink" }

// Key returns the digest of the token.
func (l *FileLinkRow) Key() string { return l.Digest }

// Ranges lists the URL under its host.
func (l *FileLinkRow) Ranges() []string { return []string{FileLinksOf(l.HostID), FileLinksIn(l.OrgID)} }

// Parent returns the host.
func (l *FileLinkRow) Parent() (table, key string) { return "host", l.HostID }

// FileLinksOf returns the range of a host's one-time URLs.
func FileLinksOf(hostID string) string { return ObjectsOf(hostID) }

// FileLinksIn returns the range of an organization's one-time URLs.
func FileLinksIn(orgID string) string { return "org/" + orgID }
