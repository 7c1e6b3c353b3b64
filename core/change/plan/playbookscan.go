package plan

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/muster-hq/muster/fsm/model"
)

// hazard is something in an Ansible project that behaves differently when each host runs the playbook by itself. Its
// value is the text of the warning.
type hazard string

const (
	runsOnce         hazard = "tasks with run_once will run on every host"
	delegatesLocally hazard = "tasks that are delegated to localhost will run on every host"
	delegates        hazard = "tasks that are delegated to another host will fail"
	readsHostvars    hazard = "hostvars has no facts of other hosts"
	makesPasswords   hazard = "the password lookup generates a new password on each host, unless its file is in the tree"
	ignoresCheckMode hazard = "tasks with check_mode: false will really run, although the playbook only observes"
	hasEncryptedFile hazard = "encrypted files are not sent to hosts, so pass their variables in vars"
	hasEncryptedText hazard = "hosts cannot decrypt !vault values, so pass these variables in vars"
	hasPasswordFile  hazard = "the Vault password is not sent to hosts, but is stored with the tree, so remove it"
)

// hazards returns the hazards in the order of their warnings.
func hazards() []hazard {
	return []hazard{
		runsOnce, delegatesLocally, delegates, readsHostvars, makesPasswords, ignoresCheckMode, hasEncryptedFile,
		hasEncryptedText, hasPasswordFile,
	}
}

// maxHazardPlaces limits how many places of one hazard a scan collects.
const maxHazardPlaces = 1000

// projectScan searches the text of an Ansible project for hazards. It evaluates neither YAML nor Jinja, so it is only a
// guide for the reader of a plan. The agent enforces the rules.
//
// A repository often has many more roles and playbooks than one host uses. The scan therefore skips a role or a
// playbook until another scanned file mentions its name.
type projectScan struct {
	read    func(model.TreeEntry) string
	queue   []model.TreeEntry
	waiting map[string][]model.TreeEntry // files that are not scanned yet, by the name of their role or playbook
	places  map[hazard][]string
}

// scanProject returns the places of the hazards in the files that a playbook or a list of roles can reach. With
// neither, it scans all playbooks and roles. read returns the content of a file.
func scanProject(
	entries []model.TreeEntry, read func(model.TreeEntry) string, playbook string, roles []string,
) map[hazard][]string {
	s := &projectScan{read: read, waiting: map[string][]model.TreeEntry{}, places: map[hazard][]string{}}
	roleDirs := findRoles(entries)
	isPlaybook := regexp.MustCompile(`(?m)^(- +|  )(hosts|(ansible\.builtin\.)?import_playbook):`)
	mentioned := slices.Clone(roles)
	scansAll := playbook == "" && len(roles) == 0
	for _, e := range entries {
		role, isExample := roleOf(e.Path, roleDirs)
		switch {
		case e.Link != "" && !isExample: // it may be another name for a role or a playbook
			mentioned = append(mentioned, e.Link)
		case !isAnsibleSource(e) || isExample:
		case role == "" && strings.Contains(e.Path, "ansible_collections/"):
		case scansAll || e.Path == playbook:
			s.queue = append(s.queue, e)
		case role != "":
			s.waiting[role] = append(s.waiting[role], e)
		case !isVariablesFile(e.Path) && isPlaybook.MatchString(read(e)):
			s.waiting[path.Base(e.Path)] = append(s.waiting[path.Base(e.Path)], e)
		default:
			s.queue = append(s.queue, e)
		}
	}

	s.follow(strings.Join(mentioned, " "))
	for i := 0; i < len(s.queue); i++ {
		s.scanFile(s.queue[i])
	}

	return s.places
}

// findRoles returns the set of directories that are roles.
func findRoles(entries []model.TreeEntry) map[string]bool {
	dirs := map[string]bool{}
	for _, e := range entries {
		dir := path.Dir(e.Path)
		isMain := strings.TrimSuffix(path.Base(e.Path), path.Ext(e.Path)) == "main"
		if isMain && path.Base(dir) == "tasks" && strings.Contains(path.Dir(dir), "/") {
			dirs[path.Dir(dir)] = true
		}
	}

	return dirs
}

// roleOf returns the name of the role that a file belongs to, or "". isExample is set for the role's own tests.
func roleOf(file string, roleDirs map[string]bool) (role string, isExample bool) {
	for dir := path.Dir(file); dir != "."; dir = path.Dir(dir) {
		if roleDirs[dir] {
			part, _, _ := strings.Cut(file[len(dir)+1:], "/")
			return path.Base(dir), part == "molecule" || part == "tests"
		}
	}

	return "", false
}

func isVariablesFile(name string) bool {
	return strings.Contains(name, "group_vars/") || strings.Contains(name, "host_vars/")
}

// isAnsibleSource reports whether Ansible may read a file as tasks, variables or a template.
func isAnsibleSource(e model.TreeEntry) bool {
	isHidden := strings.HasPrefix(e.Path, ".") || strings.Contains(e.Path, "/.")
	hasExtension := slices.Contains([]string{".yml", ".yaml", ".j2"}, path.Ext(e.Path))
	return e.IsFile() && !isHidden && (hasExtension || isVariablesFile(e.Path) || strings.Contains(e.Path, "templates/"))
}

func (s *projectScan) add(h hazard, place string) {
	if len(s.places[h]) < maxHazardPlaces {
		s.places[h] = append(s.places[h], place)
	}
}

// follow queues the roles and playbooks that a text mentions.
func (s *projectScan) follow(text string) {
	isSeparator := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("._-", r)
	}
	for word := range strings.FieldsFuncSeq(text, isSeparator) {
		// The role of a collection is named NAMESPACE.COLLECTION.ROLE.
		for _, name := range []string{word, word[strings.LastIndex(word, ".")+1:]} {
			s.queue = append(s.queue, s.waiting[name]...)
			delete(s.waiting, name)
		}
	}
}

// scanFile records the hazards of a file with their lines, and follows the names in it.
func (s *projectScan) scanFile(e model.TreeEntry) {
	number := 0
	task := "" // the name of the list item that the line belongs to
	for line := range strings.Lines(s.read(e)) {
		number++
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "#") {
			continue
		}

		s.follow(line)

		// A list item that is a mapping starts another task.
		if item, ok := strings.CutPrefix(line, "- "); ok && strings.Contains(item, ":") {
			task = ""
			if name, isNamed := strings.CutPrefix(item, "name:"); isNamed {
				task = strings.Trim(name, ` "'`)
			}
		}

		for _, h := range hazardsOf(line) {
			place := fmt.Sprintf("%s:%d", e.Path, number)
			if h == ignoresCheckMode && task != "" {
				place += fmt.Sprintf(" (%.80s)", task)
			}

			s.add(h, place)
		}
	}
}

// keywordValue returns the value of a key in a line of YAML. The key may also be quoted, or within braces.
func keywordValue(line, key string) (value string, ok bool) {
	before, after, found := strings.Cut(line, key)
	before = strings.TrimRight(before, ` "'`)
	value, hasColon := strings.CutPrefix(strings.TrimLeft(after, ` "'`), ":")
	if !found || !hasColon || (before != "" && !strings.ContainsAny(before[len(before)-1:], "-{,")) {
		return "", false
	}

	if end := strings.IndexAny(value, ",}#"); end >= 0 {
		value = value[:end]
	}

	return strings.Trim(value, ` "'`), true
}

// hazardsOf returns the hazards in a line of YAML or of a template.
func hazardsOf(line string) (found []hazard) {
	isAnyOf := func(value string, words ...string) bool { return slices.Contains(words, strings.ToLower(value)) }
	if value, ok := keywordValue(line, "run_once"); ok && !isAnyOf(value, "false", "no", "off") {
		found = append(found, runsOnce)
	}

	// A template in check_mode may be false too.
	if value, ok := keywordValue(line, "check_mode"); ok && !isAnyOf(value, "true", "yes", "on") {
		found = append(found, ignoresCheckMode)
	}

	_, isLocalAction := keywordValue(line, "local_action")
	target, isDelegated := keywordValue(line, "delegate_to")
	switch {
	case isLocalAction, isAnyOf(target, "localhost", "127.0.0.1"):
		found = append(found, delegatesLocally)
	case isDelegated && !isAnyOf(target, "{{ inventory_hostname"):
		found = append(found, delegates)
	}

	if strings.Contains(line, ": !vault") || strings.HasPrefix(line, "- !vault") {
		found = append(found, hasEncryptedText)
	}

	if strings.Count(line, "hostvars") > strings.Count(line, "hostvars[inventory_hostname]") {
		found = append(found, readsHostvars)
	}

	_, lookup, _ := strings.Cut(line, "lookup(")
	plugin, _, _ := strings.Cut(lookup, ",")
	if isAnyOf(strings.Trim(plugin, ` "'`), "password", "ansible.builtin.password") {
		found = append(found, makesPasswords)
	}

	return found
}
