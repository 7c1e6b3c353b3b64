package resourcetype

import (
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

// Package is a package.
type Package struct {
	// Ensure is `present`, `absent`, or `latest` for the newest version in the host's package index. The default is
	// `present`.
	Ensure string `json:"ensure,omitzero" enum:"present,absent,latest"`
	// Version is the version in the package manager's notation. Any other version is upgraded or downgraded. By
	// default, any version is accepted.
	Version string `json:"version,omitzero" adopt:"version"`
	// Hold is whether to exclude the package from system upgrades. By default, an existing hold is left unchanged.
	Hold *bool `json:"hold,omitzero" adopt:"hold"`

	// Recommends is whether apt, dnf or zypper also installs recommended packages. By default, the host's configuration
	// decides.
	Recommends *bool `json:"recommends,omitzero"`
	// Repository is the release that apt prefers, the repositories that dnf also enables, or the repository that zypper
	// installs from.
	Repository string `json:"repository,omitzero"`
}

// Absent reports whether the package must not be installed.
func (p *Package) Absent() bool { return p.Ensure == "absent" }

// Latest reports whether the package must have the newest version.
func (p *Package) Latest() bool { return p.Ensure == "latest" }

// Validate implements Validator. The id is the package's name for one package manager.
func (p *Package) Validate(id string) error {
	if err := pkgname.CheckVersion(p.Version); p.Version != "" && err != nil {
		return about("version").errorf("%w", err)
	}

	if err := pkgname.CheckRepository(p.Repository); p.Repository != "" && err != nil {
		return about("repository").errorf("%w", err)
	}

	_, _, isStream := pkgname.Stream(id)
	hasPackageOptions := p.Latest() || p.Version != "" || p.Hold != nil || p.Recommends != nil
	switch {
	case isStream && hasPackageOptions:
		return about("version", "hold", "recommends").errorf(
			"a module stream has no version, hold, recommends or latest: set them on its packages")
	case p.Latest() && p.Version != "":
		return about("ensure", "version").errorf("ensure is latest, but a version is specified: remove one of them")
	case p.Absent() && (p.Version != "" || (p.Hold != nil && *p.Hold)):
		return about("version", "hold").errorf("an absent package has no version and no hold: remove them")
	}

	return nil
}
