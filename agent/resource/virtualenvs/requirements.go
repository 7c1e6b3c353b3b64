package virtualenvs

import (
	"crypto/sha256"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/pattern"
)

const maxRequirementsFiles = 100

var inclusion = pattern.Lazy(`(?m)^[ \t]*(?:-[rc]|--requirement|--constraint)[ \t=]*("[^"\n]+"|'[^'\n]+'|\S+)`)

// readRequirements returns the paths of a requirements file and of the files that it includes, and a digest of their
// contents. first may be "".
func (c *Type) readRequirements(first string) (names []string, digest string, err error) {
	if first == "" {
		return nil, "", nil
	}

	hash := sha256.New()
	names = []string{first}
	for i := 0; i < len(names); i++ {
		content, err := c.readRequirementsFile(names[i])
		if err != nil {
			return nil, "", err
		}

		fmt.Fprintf(hash, "%x", sha256.Sum256(content))
		for _, included := range includedFiles(path.Dir(names[i]), string(content)) {
			if !slices.Contains(names, included) {
				names = append(names, included)
			}

			if len(names) > maxRequirementsFiles {
				return nil, "", fmt.Errorf("%s includes more than %d files: merge some", first, maxRequirementsFiles)
			}
		}
	}

	return names, fmt.Sprintf("%x", hash.Sum(nil)), nil
}

func (c *Type) readRequirementsFile(name string) ([]byte, error) {
	resolved, err := c.sys.Resolve(name)
	if isMissing(err) {
		return nil, fmt.Errorf("the requirements file %s doesn't exist: "+
			"correct its path, or list the virtualenv after the resource that provides it", name)
	} else if err != nil {
		return nil, err
	}

	return c.readFile(resolved)
}

// includedFiles returns the absolute paths that a requirements file in dir names with -r or -c. It omits URLs, and
// paths with variables.
func includedFiles(dir, content string) (names []string) {
	content = strings.NewReplacer("\\\n", "", "\\\r\n", "", "\ufeff", "").Replace(content)
	for _, match := range inclusion().FindAllStringSubmatch(content, -1) {
		switch name := strings.Trim(match[1], `"'`); {
		case strings.Contains(name, "://"), strings.Contains(name, "${"):
		case path.IsAbs(name):
			names = append(names, path.Clean(name))
		default:
			names = append(names, path.Join(dir, name))
		}
	}

	return names
}
