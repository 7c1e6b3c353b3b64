package sitedir

import (
	"cmp"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype"
)

var (
	// junkPath matches a path in or to something that tools leave in a working copy.
	junkPath = pattern.Lazy(`(^|/)(__pycache__|\.?venv|\.(ansible|cache|direnv|envrc|idea|molecule|tox|vagrant|vscode)|` +
		`\.(mypy|pytest|ruff)_cache|\.DS_Store|Thumbs\.db|\.?#[^/]*|[^/]*(~|\.(py[co]|retry|sw[nop])))(/|$)`)

	// loadedPath matches a path in or to something that Ansible finds by its name.
	loadedPath = pattern.Lazy(`(^|/)(ansible\.cfg|(roles|(ansible_)?collections|(group_|host_)?vars|defaults|files|` +
		`templates|tasks|handlers|meta|library|module_utils|\w+_plugins|inventory|inventories|hosts)` +
		`(\.(ya?ml|json|ini))?)(/|$)`)

	// searchOption matches the options in ansible.cfg that name directories or files to load.
	searchOption = pattern.Lazy(`(?m)^(inventory|roles_path|collections_paths?|library|module_utils|\w+_plugins)\b`)

	// ansibleSource matches the files in which a project can name other files.
	ansibleSource = pattern.Lazy(`^[^.].*\.(ya?ml|j2)$|(^|/)(group|host)_vars/`)

	// fileWord matches a file name, or a part of one that has spaces or other unusual characters.
	fileWord = pattern.Lazy(`[\pL\pN_.+-]+`)
)

// maxNamedFiles is how many files an error names.
const maxNamedFiles = 10

// ReadWorkingCopy reads the directory dir below base as the application's tree with the given name. It omits Ansible's
// password files, and what Git ignores unless the tree includes it. If hosts would miss an ignored file, it returns an
// error that names the file. See listDirectory for base.
func ReadWorkingCopy(base, dir string, app *model.Application, name string) (*filetree.Tree, error) {
	l, err := listDirectory(base, dir)
	if err != nil {
		return nil, err
	}

	// Otherwise a checkout that lacks the included files would remove them from hosts.
	include := cmp.Or(app.Tree(name), &model.Tree{}).Include
	for _, included := range include {
		if !slices.ContainsFunc(l.paths, func(file string) bool { return isCovered(file, []string{included}) }) {
			return nil, fmt.Errorf(`"include" has %q, which matches nothing in the tree: install or build those files, `+
				"or correct the path", included)
		}
	}

	root, err := os.OpenRoot(l.dir)
	if err != nil {
		return nil, err
	}

	defer root.Close()

	passwords := l.passwordFiles()
	omitted := l.omittedPaths(include, passwords)
	tree, err := filetree.ReadDir(root.FS(), ".", omitted)
	if err != nil {
		return nil, err
	}

	isNeeded, consequence := neededFiles(tree, app, name)
	var missed []string
	for _, file := range l.paths {
		switch {
		case passwords[file] && (!l.ignored[file] || isCovered(file, include)):
			tree.Passwords = append(tree.Passwords, file)
		case omitted[file] && !passwords[file] && !l.isDir[file] && isNeeded(file):
			for l.ignored[path.Dir(file)] && omitted[path.Dir(file)] {
				file = path.Dir(file)
			}

			missed = append(missed, file)
		}
	}

	if len(missed) > 0 {
		return nil, fmt.Errorf(`files that Git ignores are not uploaded, but %s %s: add each path to the `+
			`tree's "include", or move it out of the tree`,
			consequence, model.FirstNames(slices.Compact(missed), maxNamedFiles))
	}

	return tree, nil
}

// isCovered reports whether one of the patterns matches a path, or a directory above it. Junk is only covered by its
// exact path.
func isCovered(file string, patterns []string) bool {
	for above := file; above != "."; above = path.Dir(above) {
		for _, glob := range patterns {
			glob = path.Clean(glob)
			isMatch, _ := path.Match(glob, above) // an invalid pattern matches nothing
			isNamed := glob == above && !junkPath().MatchString(file[len(above):])
			if isNamed || (isMatch && !junkPath().MatchString(file)) {
				return true
			}
		}
	}

	return false
}

// passwordFiles returns the password files that filetree can't recognize, because it sees neither this machine's paths
// and variables nor the files that Git ignores.
func (l *listing) passwordFiles() map[string]bool {
	found := map[string]bool{}
	add := func(dir string, sources ...string) {
		for _, source := range sources {
			source = os.ExpandEnv(strings.NewReplacer("~/", "${HOME}/", "{{CWD}}", ".").Replace(source))
			if !filepath.IsAbs(source) {
				source = filepath.Join(l.dir, dir, source)
			}

			// If a link leads outside the tree, only the link is left to omit.
			target, _ := filepath.EvalSymlinks(source)
			if strings.HasPrefix(target, l.dir+string(filepath.Separator)) {
				source = target
			}

			name, _ := filepath.Rel(l.dir, source) // both are absolute
			found[filepath.ToSlash(name)] = !l.isDir[filepath.ToSlash(name)]
		}
	}

	add(".", filetree.PasswordSources(func(option string) []string {
		return strings.Split(os.Getenv("ANSIBLE_"+strings.ToUpper(option)), ",")
	})...)
	for _, name := range l.paths {
		if l.ignored[name] && filetree.HasPasswordName(name) {
			add(".", name)
		} else if path.Base(name) == resourcetype.AnsibleConfig && isFile(filepath.Join(l.dir, name)) {
			config, _ := readSecretFile(filepath.Join(l.dir, name)) // reading the tree reports an error
			add(path.Dir(name), filetree.PasswordSources(func(option string) []string {
				return resourcetype.AnsibleOption(config, option)
			})...)
		}
	}

	return found
}

// omittedPaths returns the paths that stay on this machine. They include a directory that has only such paths, because
// a fresh clone would not have it.
func (l *listing) omittedPaths(include []string, passwords map[string]bool) map[string]bool {
	omitted := map[string]bool{}
	hasEntry := map[string]bool{}
	hasUpload := map[string]bool{}
	for _, name := range slices.Backward(l.paths) {
		isWithheld := passwords[name] || (l.ignored[name] && !isCovered(name, include))
		omitted[name] = !hasUpload[name] && (isWithheld || hasEntry[name])

		dir := path.Dir(name)
		hasEntry[dir] = true
		hasUpload[dir] = hasUpload[dir] || !omitted[name]
	}

	return omitted
}

// neededFiles returns a function that reports whether hosts may need a file that is not in the application's tree, and
// the words with which an error introduces such files.
func neededFiles(tree *filetree.Tree, app *model.Application, name string) (func(file string) bool, string) {
	var loaded []string
	for _, e := range app.Entries {
		if e.PlaybookTree() == name {
			_, attributes := e.Apply()
			playbook, _ := attributes["playbook"].(string)
			inventory, _ := attributes["inventory"].(string)
			loaded = append(loaded, playbook, inventory)
		}
	}

	if len(loaded) == 0 { // the tree has no playbook
		return func(file string) bool { return !junkPath().MatchString(file) }, "hosts would miss"
	}

	mentioned := map[string]bool{}
	for _, e := range tree.Entries {
		content := tree.Contents[e.Digest]
		switch {
		case path.Base(e.Path) == resourcetype.AnsibleConfig:
			loaded = append(loaded, searchPaths(path.Dir(e.Path), content)...)
		case e.Link != "":
			loaded = append(loaded, path.Join(path.Dir(e.Path), e.Link))
		case ansibleSource().MatchString(e.Path):
			for _, word := range fileWord().FindAll(content, -1) {
				mentioned[string(word)] = true
			}
		}
	}

	// A task that mentions a directory may copy or search all of it.
	isMentioned := func(part string) bool {
		return !slices.ContainsFunc(fileWord().FindAllString(part, -1), func(word string) bool { return !mentioned[word] })
	}

	return func(file string) bool {
		parts := strings.Split(file, "/")
		isFound := loadedPath().MatchString(file) || slices.ContainsFunc(parts, isMentioned)

		// Other tools keep their state in a hidden directory, with names as common as "key".
		isForeignState := strings.HasPrefix(file, ".") && !isMentioned(parts[0])
		return isCovered(file, loaded) || (isFound && !isForeignState && !junkPath().MatchString(file))
	}, "Ansible would load"
}

// searchPaths returns the paths from which an ansible.cfg in dir loads inventories, roles, collections and plugins.
func searchPaths(dir string, config []byte) (paths []string) {
	for _, option := range searchOption().FindAllString(string(config), -1) {
		for _, list := range resourcetype.AnsibleOption(config, option) {
			for name := range strings.SplitSeq(list, ":") {
				paths = append(paths, path.Join(dir, strings.TrimPrefix(name, "{{CWD}}")))
			}
		}
	}

	return paths
}

// PasswordWarnings returns a warning for each password file that was omitted from the tree in dir.
func PasswordWarnings(dir string, tree *filetree.Tree) (warnings []string) {
	for _, file := range tree.Passwords {
		warnings = append(warnings, path.Join(dir, file)+" is not uploaded, because it is a password file of Ansible: "+
			"keep it out of Git, or rename it if it is something else")
	}

	return warnings
}
