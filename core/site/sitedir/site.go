package sitedir

import (
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Site is a site that was read from its directory.
type Site struct {
	*site.Tree
	Dir          string
	Lock         Lock
	Omitted      []string          // see model.SiteRequest
	Declarations []Declaration     // with each owner before its objects
	Mistakes     []yamldoc.Message // what ReadSitePartly has found

	ignored   []string        // files in the directory that describe nothing
	warnings  []string        // about the password files in its trees
	vaults    []*vaultSetting // the settings with !vault
	hasUnread bool            // it has masks because it was read without its secrets
}

// Only returns the site with just the objects and ignored files at or below the given paths, or s itself if there are
// no paths.
func (s *Site) Only(paths ...string) *Site {
	if len(paths) == 0 {
		return s
	}

	part := *s
	part.Tree = s.Tree.Only(paths...)
	part.ignored = slicesx.Filter(s.ignored, func(file string) bool { return site.IsAtOrBelow(file, paths) })
	return &part
}

// IgnoredFiles returns a warning for each file in a site that has no effect.
func (s *Site) IgnoredFiles() (warnings []string) {
	for _, file := range s.ignored {
		warnings = append(warnings, file+" is ignored: the layout has no such file or directory")
	}

	return append(warnings, s.warnings...)
}

// UnreadSecrets returns the paths of the masked secrets of a site that was read without its secrets.
func (s *Site) UnreadSecrets() (paths []string) {
	if !s.hasUnread {
		return nil
	}

	for _, o := range s.Objects {
		paths = append(paths, o.MissingSecrets(nil)...)
	}

	return paths
}
