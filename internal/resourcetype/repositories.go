package resourcetype

import (
	"github.com/muster-hq/muster/internal/resourcetype/aptsource"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

// Repository is a package repository.
type Repository struct {
	// Location is a URL or, for apt, "URL SUITE COMPONENT..." as in sources.list(5). Options in square brackets can
	// precede it. It is required.
	Location string `json:"location,omitzero" adopt:"location"`
	// Components is a list of components to use in addition to the ones in `location`.
	Components []string `json:"components,omitempty"`
	// Managers is the list of package managers that use the repository: `apt`, `dnf`, `zypper`, `pacman` or `apk`.
	// Other hosts skip it. The default is all of them.
	Managers []string `json:"managers,omitempty"`
}

// Source parses the location of the packages. Errors contain no credentials.
func (r *Repository) Source() (aptsource.Source, error) {
	return aptsource.Parse(r.Location, r.Components)
}

// Validate implements Validator.
func (r *Repository) Validate(string) error {
	for _, manager := range r.Managers {
		if err := pkgname.CheckManager(manager); err != nil {
			return about("managers").errorf("managers: %w", err)
		}
	}

	if _, err := r.Source(); err != nil {
		return about("location", "components").errorf("%w", err)
	}

	return nil
}
