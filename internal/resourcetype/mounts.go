package resourcetype

import (
	"slices"
	"strings"
)

// Mount is a mounted file system and its entry in /etc/fstab.
type Mount struct {
	// Ensure is whether the mount exists. With absent, the file system is unmounted and the entry is removed.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Path is the mount point. It is created if it is missing.
	Path string `json:"path" id:"true"`
	// Device is a path, UUID=, LABEL= or another source. It is required unless the mount is absent.
	Device string `json:"device,omitempty"`
	// FSType is the file system type. The default is auto.
	FSType string `json:"fstype,omitempty"`
	// Options is a comma-separated list of mount(8) options.
	Options string `json:"options,omitempty"`
	// Dump is the fifth field of the entry: 0 or 1.
	Dump int `json:"dump,omitempty"`
	// Pass is the order of file system checks at boot: 1, 2, or 0 for no check.
	Pass int `json:"pass,omitempty"`
	// Mounted is whether the file system is mounted now. The default is true, unless the options include noauto.
	Mounted *bool `json:"mounted,omitempty"`
	// Persist is whether the mount is listed in /etc/fstab. The default is true.
	Persist *bool `json:"persist,omitempty"`
}

func mounts() Definition {
	return Definition{
		Name:    "mounts",
		Noun:    "mount",
		Place:   "before-packages",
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

// Validate implements Attributes. It requires values that form a valid line of /etc/fstab. That file is world-readable,
// so passwords in the options are rejected.
func (m *Mount) Validate(string) error {
	if err := checkPath("path", m.Path); err != nil {
		return err
	}

	if err := checkOneLine("device", m.Device); err != nil {
		return err
	}

	if err := checkOneLine("options", m.Options); err != nil {
		return err
	}

	mountsAtBoot := !m.HasOption("noauto") && (m.Persist == nil || *m.Persist)
	switch {
	case m.Ensure == "absent":
		return nil
	case !matchesWhole(`[^-#\s].*`, m.Device):
		return about("device").errorf("device must say what is mounted, and cannot begin with -, # or a space")
	case !matchesWhole(`(\w[\w.-]*)?`, m.FSType) || m.FSType == "swap":
		return about("fstype").errorf("fstype must be one type of file system, such as ext4; swap is not supported")
	case m.Options != "" && !matchesWhole(`(\w[^,]*,)+`, m.Options+","):
		return about("options").errorf("options must be separated by single commas, without spaces")
	case matchesWhole(`(.*,)?(pass|password2?|secret)=.*`, m.Options):
		return about("options").errorf(
			"options contain a password, which every user could read: name a file with credentials= or secretfile=")
	case slices.ContainsFunc([]string{"remount", "move", "rbind"}, m.HasOption):
		return about("options").errorf("options cannot contain remount, move or rbind")
	case m.Dump < 0 || m.Dump > 1 || m.Pass < 0 || m.Pass > 2:
		return about("dump", "pass").errorf("dump must be 0 or 1, and pass 0, 1 or 2")
	case m.Mounted != nil && !*m.Mounted && mountsAtBoot:
		return about("mounted", "options").errorf(
			"mounted is false, but the next boot would mount it: add noauto to the options")
	case m.HasOption("bind"):
		return checkPath("device", m.Device)
	}

	return nil
}
