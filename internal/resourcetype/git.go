package resourcetype

import (
	"net/url"
	"strings"
	"unicode"

	"github.com/muster-hq/muster/internal/pattern"
)

// Checkout is a working copy of a git repository.
type Checkout struct {
	// Ensure is whether the checkout exists.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Path is the checkout's directory.
	Path string `json:"path" id:"true"`
	// URL is the repository's https, http, ssh, git or file URL, or its path. It is required unless the checkout is
	// absent.
	URL string `json:"url,omitempty"`
	// Revision is a branch, tag or commit. Without it, a new checkout uses the default branch.
	Revision string `json:"revision,omitempty"`
	// Owner is the user who owns the files and runs git. The default is the directory's owner.
	Owner string `json:"owner,omitempty"`
	// Depth is the number of commits to fetch. The default is all commits.
	Depth int `json:"depth,omitempty"`
	// Submodules is whether submodules are checked out too.
	Submodules bool `json:"submodules,omitempty"`
	// Force is whether to discard local edits and commits that are in the way.
	Force bool `json:"force,omitempty"`
	// Username is the user name for https and http.
	Username string `json:"username,omitempty"`
	// Password is the password or token for https and http. Take it from a secret setting.
	Password string `json:"password,omitempty" secret:"true"`
	// Key is a private SSH key without a passphrase. Take it from a secret setting.
	Key string `json:"key,omitempty" secret:"true"`
	// KnownHosts is the server's SSH keys, as ssh-keyscan prints them. Without it, the machine must already know the keys.
	KnownHosts string `json:"knownHosts,omitempty"`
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
	gitURL = pattern.Lazy(
		`^((https?|ssh|git)://(\w[^@/]*@)?[\w\[][^@/]*/.*|(file://)?/.+|(\w[\w.-]*@)?\w[\w.-]*:/?[\w~.].*)$`)
	gitRevision = pattern.Lazy(`^[\pL\w][\pL\w./+@#=,-]*$`) // a counted repetition of all letters would take 7 MB
)

// Validate implements Attributes. It rejects values that git or ssh could mistake for options, and credentials in the
// URL, where they would not be treated as secret.
func (c *Checkout) Validate(string) error {
	if err := checkPath("path", c.Path); err != nil {
		return err
	}

	// A parse error alone is not fatal, because git@example.org:shop.git is valid for git but is not a URL.
	u, err := url.Parse(c.URL)
	switch {
	case c.Revision != "" &&
		(len(c.Revision) > 255 || !gitRevision().MatchString(c.Revision) || strings.Contains(c.Revision, "..")):
		return about("revision").errorf("revision must be the name of a branch or tag, or the id of a commit")
	case c.Depth < 0:
		return about("depth").errorf("depth must not be negative")
	case strings.ContainsFunc(c.URL+c.Username+c.Password, unicode.IsControl):
		return about("url", "username", "password").errorf("url, username and password must not contain control characters")
	case c.Ensure == "absent":
		return nil
	case !gitURL().MatchString(c.URL) || (err != nil && strings.Contains(c.URL, "://")):
		return about("url").errorf(
			"url must begin with https://, http://, ssh://, git://, file:// or /, or be like git@example.org:shop.git")
	case err == nil && u.User != nil && (u.Scheme != "ssh" || strings.Contains(u.User.String(), ":")):
		return about("url").errorf("url contains credentials: specify them as username and password")
	case c.Password != "" && (err != nil || (u.Scheme != "http" && u.Scheme != "https")):
		return about("password", "url").errorf("password needs an https or http url: use key for SSH")
	}

	return nil
}
