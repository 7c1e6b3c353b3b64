package collection

import (
	"cmp"
	"errors"
	"slices"
	"strings"
)

// Mount is a mounted file system and its entry in /etc/fstab.
type Mount struct {
	Ensure  string `json:"ensure,omitempty" enum:"present,absent"` // absent unmounts it and removes the entry
	Path    string `json:"path" id:"true"`                         // the mount point, which is created if it is missing
	Device  string `json:"device,omitempty"`                       // a path, UUID=, LABEL= or other source; required unless it is absent
	FSType  string `json:"fstype,omitempty"`                       // the type of the file system; auto by default
	Options string `json:"options,omitempty"`                      // options of mount(8), separated by commas
	Dump    int    `json:"dump,omitempty"`                         // the fifth field of the entry: 0 or 1
	Pass    int    `json:"pass,omitempty"`                         // the order of checks at boot: 1, 2, or 0 for none
	Mounted *bool  `json:"mounted,omitempty"`                      // whether it is mounted now; true by default, unless it has the option noauto
	Persist *bool  `json:"persist,omitempty"`                      // whether it is in /etc/fstab; true by default
}

func mounts() Definition {
	return Definition{
		Name:    "mounts",
		Noun:    "mount",
		Early:   true,
		New:     func() Attributes { return new(Mount) },
		Example: `{"path": "/srv/cache", "device": "tmpfs", "fstype": "tmpfs", "options": "size=64m,noexec"}`,
	}
}

// ID returns the mount point.
func (m *Mount) ID(string) string { return m.Path }

// HasOption reports whether one of the options is exactly this one.
func (m *Mount) HasOption(option string) bool {
	return slices.Contains(strings.Split(m.Options, ","), option)
}

// Validate implements Attributes.
func (m *Mount) Validate(string) error {
	if err := cmp.Or(checkPath("path", m.Path), checkOneLine("device", m.Device),
		checkOneLine("options", m.Options)); err != nil || m.Ensure == "absent" {
		return err
	}

	switch {
	case !matchesWhole(`[^-#\s].*`, m.Device):
		return errors.New("device must say what is mounted, and cannot begin with -, # or a space")
	case !matchesWhole(`(\w[\w.-]*)?`, m.FSType) || m.FSType == "swap":
		return errors.New("fstype must be one type of file system, such as ext4; swap is not supported")
	case m.Options != "" && !matchesWhole(`(\w[^,]*,)+`, m.Options+","):
		return errors.New("options must be separated by single commas, without spaces")
	case matchesWhole(`(.*,)?(pass|password2?|secret)=.*`, m.Options):
		return errors.New(
			"options contain a password, which every user could read: name a file with credentials= or secretfile=")
	case slices.ContainsFunc([]string{"remount", "move", "rbind"}, m.HasOption):
		return errors.New("options cannot contain remount, move or rbind")
	case m.Dump < 0 || m.Dump > 1 || m.Pass < 0 || m.Pass > 2:
		return errors.New("dump must be 0 or 1, and pass 0, 1 or 2")
	case m.Mounted != nil && !*m.Mounted && !m.HasOption("noauto") && (m.Persist == nil || *m.Persist):
		return errors.New("mounted is false, but the next boot would mount it: add noauto to the options")
	case m.HasOption("bind"):
		return checkPath("device", m.Device)
	}

	return nil
}
