package sitedir

import (
	"cmp"
	"context"
	"os"
	"regexp"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/fsm/model"
)

// GuessNames returns the names of the site and its organization from a muster.yaml that need not be valid YAML. Either
// name is "" if it can't be found.
func (c *Checkout) GuessNames() (site, organization string) {
	root, err := os.OpenRoot(c.dir)
	if err != nil {
		return "", ""
	}

	defer root.Close()

	if info, err := root.Stat(SiteFile); err != nil || !info.Mode().IsRegular() || info.Size() > maxDocument {
		return "", ""
	}

	text, _ := root.ReadFile(SiteFile) // an unreadable file has no names
	return cmp.Or(namesAfter("site:", string(text))...), cmp.Or(namesAfter("organization:", string(text))...)
}

// FormerNames returns the latest names that the site has had in Git, newest first. It also works if muster.yaml has
// been deleted.
func (c *Checkout) FormerNames(ctx context.Context) []string {
	patches, _ := c.git(ctx, "log", "--max-count=20", "-G^site:", "--patch", "--unified=0", "--format=", "--no-color",
		"--no-ext-diff", "--no-textconv", "--no-show-signature", "--", SiteFile) // without a history, there are none
	return namesAfter(`\+site:`, patches)
}

// Head returns the hash of the checked-out commit, or "" if the directory has uncommitted changes. Unlike Source, it
// also works for a commit without muster.yaml.
func (c *Checkout) Head(ctx context.Context) string {
	if c.IsCommitted() {
		return c.Source.Commit
	}

	if changes, err := c.changes(ctx); err != nil || changes != "" || IsSite(c.dir) {
		return ""
	}

	commit, _ := c.git(ctx, "rev-parse", "--quiet", "--verify", "HEAD") // there may be no commit yet
	return commit
}

// namesAfter returns the distinct valid names in the lines of YAML that start with a pattern.
func namesAfter(pattern, text string) (names []string) {
	const maxLines = 50
	for _, match := range regexp.MustCompile(`(?m)^`+pattern+`(.{1,500})$`).FindAllStringSubmatch(text, maxLines) {
		var name string
		isValid := yaml.Unmarshal([]byte(match[1]), &name) == nil && model.CheckName("site", name) == nil
		if isValid && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}

	return names
}
