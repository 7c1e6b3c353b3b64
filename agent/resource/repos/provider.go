package repos

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/resourcetype/aptsource"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

// provider keeps the repositories of a package manager.
type provider interface {
	// file returns the path of the file that has a repository.
	file(id string) string
	// check returns an error if the manager cannot use the source s. s is zero if no location is declared.
	check(id string, s aptsource.Source) error
	// format returns a source as find would report it.
	format(s aptsource.Source) string
	// find reads a repository. It starts no program.
	find(id string) (f sourceFile, exists bool, err error)
	// add creates or changes a repository, if its index can be fetched and verified.
	add(ctx context.Context, id string, s aptsource.Source) error
	remove(ctx context.Context, id string) error
	record(ctx context.Context, id string, copies resource.Copies) (resource.Original, error)
	restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error)
}

func (c *Type) detect() (pkgmgr.Manager, error) {
	if c.sys.Confined() {
		return pkgmgr.Manager{}, resource.ErrUnavailable
	}

	return pkgmgr.Detect(c.sys, c.options.Manager)
}

// Provider implements resource.Detector.
func (c *Type) Provider(context.Context) resource.Provider { return pkgmgr.Provider(c.detect()) }

func (c *Type) providerOf(m pkgmgr.Manager) provider {
	e := entries{sys: c.sys, manager: m.Name, lockWait: c.options.LockWait}
	switch m.Name {
	case pkgname.Dnf:
		e.dialect = dnf{sys: c.sys, program: m.Program}
	case pkgname.Zypper:
		e.dialect = zypper{sys: c.sys}
	case pkgname.Pacman:
		e.dialect = pacman{sys: c.sys}
	case pkgname.Apk:
		e.dialect = apk{c.sys}
	default:
		return aptSources{c.sys, c.options.LockWait}
	}

	return e
}

// request holds a repository's validated attributes and the machine's provider.
type request struct {
	provider
	Want
	source aptsource.Source
	skip   bool // the repository is for other package managers
}

// request detects the package manager, and parses the attributes and checks them against it.
func (c *Type) request(id string, raw json.RawMessage) (r request, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("repository %s: %w", id, err)
		}
	}()

	m, err := c.detect()
	if err != nil {
		return request{}, err
	}

	r.Want, r.source, err = parse(id, raw)
	if err != nil {
		return request{}, err
	}

	r.provider = c.providerOf(m)
	r.skip = len(r.Managers) > 0 && !slices.Contains(r.Managers, m.Name)
	if r.skip {
		return r, nil
	}

	return r, r.check(id, r.source)
}

func checkOptions(s aptsource.Source, manager string, known []string) error {
	for _, o := range s.Options {
		if !slices.Contains(known, o.Name) {
			return fmt.Errorf("this machine uses %s, which has no option %s, only %s; "+
				"remove it, or list the managers that the repository is for",
				manager, o.Name, strings.Join(known, ", "))
		}
	}

	return nil
}
