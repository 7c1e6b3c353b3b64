package packages

import (
	"errors"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

// withOptions returns a copy of the provider that passes w.Recommends and w.Repository to its tool when it installs. It
// returns an error if the repository name is invalid or the tool has no such option.
func (m manager) withOptions(w Want) (provider, error) {
	if err := pkgname.CheckRepository(w.Repository); w.Repository != "" && err != nil {
		return nil, err
	}

	// Only dnf accepts a list of repositories, or a name with a colon.
	if m.name != pkgname.Dnf && strings.ContainsAny(w.Repository, ",:") {
		return nil, fmt.Errorf("%q cannot be the repository of a package for %s; name one, without a colon",
			w.Repository, m.name)
	}

	switch p := m.provider.(type) {
	case aptGet:
		p.options = w.options("-oAPT::Install-Recommends=true", "-oAPT::Install-Recommends=false", "-oAPT::Default-Release=")
		return p, nil
	case dnf:
		if p.program == "yum" && w.Recommends != nil {
			return nil, errors.New("yum has no option for recommends; omit it for this machine")
		}

		p.options = w.options("--setopt=install_weak_deps=1", "--setopt=install_weak_deps=0", "--enablerepo=")
		return p, nil
	case zypper:
		p.options = w.options("--recommends", "--no-recommends", "--from=")
		return p, nil
	}

	return nil, fmt.Errorf("%s has no option for recommends or repository; omit them for this machine", m.name)
}

// options returns the arguments for Recommends and Repository, given how a tool spells them.
func (w Want) options(recommends, noRecommends, repository string) (args []string) {
	switch {
	case w.Recommends == nil:
	case *w.Recommends:
		args = append(args, recommends)
	default:
		args = append(args, noRecommends)
	}

	if w.Repository != "" {
		args = append(args, repository+w.Repository)
	}

	return args
}
