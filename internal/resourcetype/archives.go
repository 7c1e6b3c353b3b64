package resourcetype

import (
	"io/fs"
	"net/url"
	"path"
	"strings"
	"unicode"

	"github.com/muster-hq/muster/internal/pattern"
)

// Archive is a tar or zip archive that is unpacked into a directory.
type Archive struct {
	// Ensure is whether the archive is unpacked.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Path is the directory that the archive is unpacked into.
	Path string `json:"path" id:"true"`
	// Source is a path on the machine, or an http or https URL. It is required unless the archive is absent.
	Source string `json:"source,omitempty"`
	// Checksum is the archive's checksum, as sha256:HEX or sha512:HEX. It is required with a URL.
	Checksum string `json:"checksum,omitempty"`
	// File is a file name. If it is set, the source is saved under this name in the directory instead of being unpacked.
	File string `json:"file,omitempty"`
	// Mode is the octal mode of that file. The default is 644.
	Mode string `json:"mode,omitempty"`
	// Strip is the number of leading directories to remove from the names of members.
	Strip int `json:"strip,omitempty"`
	// Owner is the owner of the members. The default is the directory's owner.
	Owner string `json:"owner,omitempty"`
	// Group is the group of the members. The default is the owner's group.
	Group string `json:"group,omitempty"`
	// Exclude is a list of patterns, such as "conf/*.xml", for members that are neither unpacked nor compared. The
	// patterns apply after strip.
	Exclude []string `json:"exclude,omitempty"`
	// MaxSize is the size limit in MiB, for the archive and for the total of its members. The default is 100 times the
	// archive's size, but at least 128 and at most 4096.
	MaxSize int `json:"maxSize,omitempty"`
	// Username is the user name for the URL.
	Username string `json:"username,omitempty"`
	// Password is the password for the URL. Take it from a secret setting.
	Password string `json:"password,omitempty" secret:"true"`
}

func archives() Definition {
	return Definition{
		Name:    "archives",
		Noun:    "archive",
		New:     func() Attributes { return new(Archive) },
		Example: `{"path": "/opt/shop", "source": "/var/cache/shop-1.4.tar.gz", "strip": 1}`,
	}
}

// ID returns PATH#NAME, because several archives may share a directory.
func (a *Archive) ID(name string) string { return a.Path + "#" + name }

// Remote reports whether the source is a URL.
func (a *Archive) Remote() bool { return strings.Contains(a.Source, "://") }

// Excludes reports whether one of the patterns (see Archive.Exclude) matches the relative path of a member or one of
// its parent directories.
func Excludes(patterns []string, relative string) bool {
	parts := strings.Split(relative, "/")
	for _, pattern := range patterns {
		head := parts[:min(strings.Count(pattern, "/")+1, len(parts))]
		if excluded, _ := path.Match(pattern, path.Join(head...)); excluded { // the pattern is valid
			return true
		}
	}

	return false
}

var downloadMode = pattern.Lazy(`^0?[0-7][0145]{2}$`)

var archiveChecksum = pattern.Lazy(`^((sha256:)?[[:xdigit:]]{64}|(sha512:)?[[:xdigit:]]{128})$`)

// Validate implements Attributes. It checks the attributes of an archive resource, and returns an error for the first
// one that is invalid. The source is not checked if ensure is "absent".
func (a *Archive) Validate(string) error {
	if err := checkPath("path", a.Path); err != nil {
		return err
	}

	for _, pattern := range a.Exclude {
		if _, err := path.Match(pattern, ""); err != nil || !fs.ValidPath(pattern) {
			return about("exclude").errorf("exclude %.200q is not a relative pattern such as logs or conf/*.xml", pattern)
		}
	}

	isPlainName := path.Base(a.File) == a.File && fs.ValidPath(a.File) && a.File != "."
	hasUnpackOptions := a.Strip != 0 || len(a.Exclude) > 0
	switch {
	case strings.Contains(a.Path, "#"): // it separates the parts of the id
		return about("path").errorf("path must not contain #")
	case a.Checksum != "" && !archiveChecksum().MatchString(a.Checksum):
		return about("checksum").errorf(
			"checksum must be sha256: or sha512: and the digits that sha256sum or sha512sum prints")
	case a.File != "" && (!isPlainName || hasUnpackOptions):
		return about("file", "strip", "exclude").errorf(
			"file must be a name without a directory, and goes with neither strip nor exclude")
	case a.Mode != "" && (a.File == "" || !downloadMode().MatchString(a.Mode)):
		return about("mode", "file").errorf(
			"mode needs file, and three octal digits that let only the owner write, such as 755")
	case a.Strip < 0:
		return about("strip").errorf("strip must not be negative")
	case a.MaxSize < 0 || a.MaxSize > 1<<20:
		return about("maxSize").errorf("maxSize must be a number of MiB from 1 to 1048576")
	case strings.ContainsFunc(a.Username+a.Password, unicode.IsControl):
		return about("username", "password").errorf("username and password must not contain control characters")
	case a.Ensure == "absent":
		return nil
	}

	return a.checkSource()
}

// checkSource requires an absolute path, or an HTTP URL that has a checksum and contains no credentials.
func (a *Archive) checkSource() error {
	if a.Source == "" {
		return about("source").errorf("source is missing: specify the path of the archive on the machine, or its URL")
	}

	if !a.Remote() {
		return checkPath("source", a.Source)
	}

	u, err := url.Parse(a.Source)
	isHTTP := err == nil && u.Host != "" && (u.Scheme == "http" || u.Scheme == "https")
	switch {
	case !isHTTP || strings.ContainsFunc(a.Source, unicode.IsSpace):
		return about("source").errorf("source must be an absolute path, or an http or https URL")
	case u.User != nil:
		return about("source").errorf("source contains credentials: specify them as username and password")
	case a.Checksum == "":
		return about("checksum", "source").errorf(
			"checksum is missing: a URL needs one, such as sha256: and the digits that sha256sum prints")
	}

	return nil
}
