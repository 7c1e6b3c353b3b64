package collection

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path"
	"regexp"
	"strings"
	"unicode"
)

// Archive is a tar or zip archive that is unpacked into a directory.
type Archive struct {
	Ensure   string   `json:"ensure,omitempty" enum:"present,absent"` // whether the archive is unpacked
	Path     string   `json:"path" id:"true"`                         // the directory that receives the members
	Source   string   `json:"source,omitempty"`                       // a path on the machine, or an http or https URL; required unless absent
	Checksum string   `json:"checksum,omitempty"`                     // sha256:HEX or sha512:HEX of the archive; required with a URL
	File     string   `json:"file,omitempty"`                         // the source is not unpacked, but is the content of a file with this name in the directory
	Mode     string   `json:"mode,omitempty"`                         // the octal mode of that file; 644 by default
	Strip    int      `json:"strip,omitempty"`                        // how many leading directories are removed from the names of members
	Owner    string   `json:"owner,omitempty"`                        // of the members; the owner of the directory unless stated
	Group    string   `json:"group,omitempty"`                        // of the members; the owner's group unless stated
	Exclude  []string `json:"exclude,omitempty"`                      // patterns of members that are neither unpacked nor compared, such as "conf/*.xml", after strip
	MaxSize  int      `json:"maxSize,omitempty"`                      // in MiB, of the archive and of its members together; by default 100 times its size, from 128 to 4096
	Username string   `json:"username,omitempty"`                     // for the URL
	Password string   `json:"password,omitempty" secret:"true"`       // for the URL; take it from a secret setting
}

func archives() Definition {
	return Definition{
		Name:    "archives",
		Noun:    "archive",
		New:     func() Attributes { return new(Archive) },
		Example: `{"path": "/opt/shop", "source": "/var/cache/shop-1.4.tar.gz", "strip": 1}`,
	}
}

// ID returns the path and the name, since several archives may share a directory.
func (a *Archive) ID(name string) string { return a.Path + "#" + name }

// Remote reports whether the source is a URL.
func (a *Archive) Remote() bool { return strings.Contains(a.Source, "://") }

// Excludes reports whether a pattern of Archive.Exclude matches a path below the destination, or a directory above it.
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

var downloadMode = regexp.MustCompile(`^0?[0-7][0145]{2}$`)

var archiveChecksum = regexp.MustCompile(`^((sha256:)?[[:xdigit:]]{64}|(sha512:)?[[:xdigit:]]{128})$`)

// Validate implements Attributes.
func (a *Archive) Validate(string) error {
	if err := checkPath("path", a.Path); err != nil {
		return err
	}

	for _, pattern := range a.Exclude {
		if _, err := path.Match(pattern, ""); err != nil || !fs.ValidPath(pattern) {
			return fmt.Errorf("exclude %.200q is not a relative pattern such as logs or conf/*.xml", pattern)
		}
	}

	switch {
	case strings.Contains(a.Path, "#"):
		return errors.New("path must not contain #")
	case a.Checksum != "" && !archiveChecksum.MatchString(a.Checksum):
		return errors.New("checksum must be sha256: or sha512: and the digits that sha256sum or sha512sum prints")
	case a.File != "" &&
		(path.Base(a.File) != a.File || !fs.ValidPath(a.File) || a.File == "." || a.Strip != 0 || len(a.Exclude) > 0):
		return errors.New("file must be a name without a directory, and goes with neither strip nor exclude")
	case a.Mode != "" && (a.File == "" || !downloadMode.MatchString(a.Mode)):
		return errors.New("mode needs file, and three octal digits that let only the owner write, such as 755")
	case a.Strip < 0:
		return errors.New("strip must not be negative")
	case a.MaxSize < 0 || a.MaxSize > 1<<20:
		return errors.New("maxSize must be a number of MiB from 1 to 1048576")
	case strings.ContainsFunc(a.Username+a.Password, unicode.IsControl):
		return errors.New("username and password must not contain control characters")
	case a.Ensure == "absent":
		return nil
	case a.Source == "":
		return errors.New("source is missing: state the path of the archive on the machine, or its URL")
	case !a.Remote():
		return checkPath("source", a.Source)
	}

	switch u, err := url.Parse(a.Source); {
	case err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https") ||
		strings.ContainsFunc(a.Source, unicode.IsSpace):
		return errors.New("source must be an absolute path, or an http or https URL")
	case u.User != nil:
		return errors.New("source contains credentials: state them as username and password")
	case a.Checksum == "":
		return errors.New("checksum is missing: a URL needs one, such as sha256: and the digits that sha256sum prints")
	}

	return nil
}
