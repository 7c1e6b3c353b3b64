package playbooks

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
)

// claimKey identifies a path, package or service that tasks name.
type claimKey struct{ kind, name string }

// claim is what one or more tasks say about a path, package or service.
type claim struct {
	claimKey
	task     string   // label of the task to name in a report
	taskKeys []string // of all its tasks

	isAbsent    bool // the last task removes it
	wasPresent  bool // some task creates it
	wouldChange bool // a check would change it

	// For a path:
	ownsContent bool     // a task writes the whole file
	isEdited    bool     // a task edits a part of the file
	isPrivate   bool     // its content must not be shown
	attributes  []string // which of owner, group and mode are specified

	version          string // of a package
	running, enabled *bool  // of a service
}

// claims returns what a call says about the machine. isComplete is false if the call manages more than that.
func (c call) claims() (claims []claim, isComplete bool) {
	switch c.Kind {
	case kindPath:
		isKernelFile := strings.HasPrefix(c.Path, "/proc/") || strings.HasPrefix(c.Path, "/sys/")
		if isKernelFile || c.State == "hard" {
			return nil, false
		}

		return []claim{c.pathClaim()}, !isTrue(c.Recurse)
	case kindPackage:
		return c.packageClaims()
	case kindService:
		return c.serviceClaims()
	}

	return nil, false
}

func isTrue(flag *bool) bool { return flag != nil && *flag }

func (c call) pathClaim() claim {
	cl := claim{claimKey: claimKey{kindPath, c.Path}, isPrivate: c.IsPrivate}
	cl.attributes = slices.DeleteFunc([]string{"owner", "group", "mode"}, func(name string) bool { return !c.has(name) })
	switch c.Module {
	case "file":
		cl.isAbsent = c.State == resource.Absent
	case "copy", "template", "assemble":
		// With force: false, the task does nothing at all to an existing file.
		cl.ownsContent = c.Force == nil || *c.Force
		if !cl.ownsContent {
			cl.attributes = nil
		}
	case "get_url":
		cl.ownsContent = isTrue(c.Force) || c.has("checksum")
	default:
		cl.isEdited = true
	}

	return cl
}

func (c call) packageClaims() (claims []claim, isComplete bool) {
	isAbsent := c.State == resource.Absent || c.State == "removed"
	isPresent := slices.Contains([]string{"", resource.Present, "installed", "latest"}, c.State)
	if !isAbsent && !isPresent {
		return nil, false
	}

	for _, name := range c.Names {
		name, version, _ := strings.Cut(name, "=")
		claims = append(claims, claim{claimKey: claimKey{kindPackage, name}, isAbsent: isAbsent, version: version})
	}

	// The agent watches only that the package is installed. A check also knows about newer versions.
	isOutdated := c.State == "latest" && c.IsCheck && c.Changed
	return claims, len(claims) > 0 && !isOutdated
}

func (c call) serviceClaims() (claims []claim, isComplete bool) {
	if len(c.Names) == 0 || (c.State == "" && c.Enabled == nil) {
		return nil, false
	}

	cl := claim{claimKey: claimKey{kindService, strings.TrimSuffix(c.Names[0], ".service")}, enabled: c.Enabled}
	if c.State != "" {
		cl.running = new(c.State != "stopped")
	}

	return []claim{cl}, !c.has("masked")
}

// merge adds what a later task says about the same thing.
func (cl *claim) merge(later claim) {
	// A report should name the task that writes a file, instead of one that only sets its mode.
	if later.ownsContent || later.isAbsent || !cl.ownsContent {
		cl.task = later.task
	}

	if later.isAbsent {
		cl.ownsContent = false
		cl.isEdited = false
		cl.attributes = nil
	}

	cl.taskKeys = append(cl.taskKeys, later.taskKeys...)
	cl.isAbsent = later.isAbsent
	cl.wasPresent = cl.wasPresent || !later.isAbsent
	cl.wouldChange = cl.wouldChange || later.wouldChange
	cl.ownsContent = cl.ownsContent || later.ownsContent
	cl.isEdited = cl.isEdited || later.isEdited
	cl.isPrivate = cl.isPrivate || later.isPrivate
	cl.attributes = append(cl.attributes, later.attributes...)
	cl.version = later.version
	cl.running = cmp.Or(later.running, cl.running)
	cl.enabled = cmp.Or(later.enabled, cl.enabled)
}

// collectClaims merges the claims of all tasks, in the order in which they were first named.
func collectClaims(tasks []task) (all []*claim) {
	byKey := map[claimKey]*claim{}
	for _, t := range tasks {
		for _, c := range t.effectiveCalls() {
			// A check notifies handlers of changes that have not happened.
			if t.IsHandler && c.IsCheck {
				continue
			}

			claims, _ := c.claims()
			for _, cl := range claims {
				if byKey[cl.claimKey] == nil {
					byKey[cl.claimKey] = &claim{claimKey: cl.claimKey}
					all = append(all, byKey[cl.claimKey])
				}

				// A handler such as "restart nginx" says less about a service than the task that starts it.
				cl.task = t.label()
				cl.taskKeys = t.Keys
				if t.IsHandler {
					cl.task = cmp.Or(byKey[cl.claimKey].task, cl.task)
				}

				cl.wouldChange = c.IsCheck && c.Changed && !c.onlyTouches()
				byKey[cl.claimKey].merge(cl)
			}
		}
	}

	return all
}
