package collection

import (
	"errors"
	"net/url"
	"regexp"
	"strings"
	"unicode"
)

// Checkout is a working copy of a git repository.
type Checkout struct {
	Ensure     string `json:"ensure,omitempty" enum:"present,absent"` // whether the checkout exists
	Path       string `json:"path" id:"true"`                         // its directory
	URL        string `json:"url,omitempty"`                          // of the repository: https, http, ssh, git, file or a path; required unless absent
	Revision   string `json:"revision,omitempty"`                     // a branch, tag or commit; unless stated, a new checkout gets the default branch
	Owner      string `json:"owner,omitempty"`                        // who owns the files and runs git; the owner of the directory unless stated
	Depth      int    `json:"depth,omitempty"`                        // how many commits are fetched; all unless stated
	Submodules bool   `json:"submodules,omitempty"`                   // also check out submodules
	Force      bool   `json:"force,omitempty"`                        // discard local edits and commits that are in the way
	Username   string `json:"username,omitempty"`                     // for https and http
	Password   string `json:"password,omitempty" secret:"true"`       // or token, for https and http; take it from a secret setting
	Key        string `json:"key,omitempty" secret:"true"`            // a private SSH key without a passphrase; take it from a secret setting
	KnownHosts string `json:"knownHosts,omitempty"`                   // the server's SSH keys, as ssh-keyscan prints them; else the machine must know them
}

func git() Definition {
	return Definition{
		Name:    "git",
		Noun:    "checkout",
		New:     func() Attributes { return new(Checkout) },
		Example: `{"path": "/srv/shop", "url": "https://git.example.org/shop.git", "revision": "v1.4"}`,
	}
}

// ID returns the path.
func (c *Checkout) ID(string) string { return c.Path }

var (
	// gitURL matches a URL, a path, and [user@]host:path. No part that git passes to ssh begins like an option.
	gitURL = regexp.MustCompile(
		`^((https?|ssh|git)://(\w[^@/]*@)?[\w\[][^@/]*/.*|(file://)?/.+|(\w[\w.-]*@)?\w[\w.-]*:/?[\w~.].*)$`)
	gitRevision = regexp.MustCompile(`^[\pL\w][\pL\w./+@#=,-]*$`) // a counted repetition of all letters would take 7 MB
)

// Validate implements Attributes.
func (c *Checkout) Validate(string) error {
	if err := checkPath("path", c.Path); err != nil {
		return err
	}

	u, err := url.Parse(c.URL)
	switch {
	case c.Revision != "" &&
		(len(c.Revision) > 255 || !gitRevision.MatchString(c.Revision) || strings.Contains(c.Revision, "..")):
		return errors.New("revision must be the name of a branch or tag, or the id of a commit")
	case c.Depth < 0:
		return errors.New("depth must not be negative")
	case strings.ContainsFunc(c.URL+c.Username+c.Password, unicode.IsControl):
		return errors.New("url, username and password must not contain control characters")
	case c.Ensure == "absent":
		return nil
	case !gitURL.MatchString(c.URL) || (err != nil && strings.Contains(c.URL, "://")):
		return errors.New(
			"url must begin with https://, http://, ssh://, git://, file:// or /, or be like git@example.org:shop.git")
	case err == nil && u.User != nil && (u.Scheme != "ssh" || strings.Contains(u.User.String(), ":")):
		return errors.New("url contains credentials: state them as username and password")
	case c.Password != "" && (err != nil || (u.Scheme != "http" && u.Scheme != "https")):
		return errors.New("password needs an https or http url: state key for SSH")
	}

	return nil
}
